"""Judges a pool from its status. Nothing here asks, waits or prints.

`faults_of` in finder.py makes the one list of faults. Commands, pages, mails and metrics select
from that list, usually through `judge_pool` in health.py.
"""

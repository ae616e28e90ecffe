"""Watches whether users are served, with the module of HAD_SCHEDULER. Begin with watch.py."""

"""Talks to the daemons for an operator, and directs the commands that take several steps.

Nothing here prints. A function returns its result, raises Failure, or calls the `Say` that it was
given.
"""

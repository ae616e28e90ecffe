"""This package turns the core's values into sentences for people: for the log, the history and
`hadelect explain`.
"""

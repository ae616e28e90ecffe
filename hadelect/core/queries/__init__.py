"""Answers questions about a member's state, such as which peers it reaches.

Nothing here changes the state. A function that returns "why" returns "" if there is no such reason.
"""

"""Turns the scheduler's files into versions and back, and saves what it replaces."""

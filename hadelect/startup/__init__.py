"""Checks the configuration and opens what a daemon needs, at its start and at a reload."""

"""Checks the configuration, and opens what a daemon needs to start."""

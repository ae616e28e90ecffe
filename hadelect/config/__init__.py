"""Turns the configuration files, the environment and --set into one frozen, checked Config."""

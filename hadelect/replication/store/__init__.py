"""The store turns the live files into versions and back, and saves what it replaces."""

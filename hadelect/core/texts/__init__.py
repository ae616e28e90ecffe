"""These modules turn the core's values into sentences for people."""

"""The command line. Only this package and hadelect.demo import click and rich."""

"""hadelect keeps exactly one batch scheduler running on one of a few head nodes."""

from hadelect import build

__version__ = build.version()

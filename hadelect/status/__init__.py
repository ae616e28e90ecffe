"""Turns a member's state into its status, as a reply, as JSON and as text. It does no I/O."""

"""Makes the status of a member or of the pool, as a reply, as JSON and as text. It does no I/O."""

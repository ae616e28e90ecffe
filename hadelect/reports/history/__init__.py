"""The file with a member's history, and what the histories of a pool tell: who led when."""

"""Reads and writes the small files that HAD stores in HAD_STATE_DIR."""

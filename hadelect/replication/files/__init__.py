"""Files on this disk: safe access to them, their entries and blocks, and the index of versions."""

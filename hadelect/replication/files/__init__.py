"""Accesses files safely, hashes their blocks, and indexes the versions."""

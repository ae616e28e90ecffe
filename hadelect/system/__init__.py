"""Small helpers for clocks, threads, files and processes. They know nothing about pools."""

"""The HTTP server of both daemons, and the web page."""

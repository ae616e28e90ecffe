"""What `hadelect init` and `hadelect certs` find out and write. No daemon imports this."""

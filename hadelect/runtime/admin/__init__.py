"""What operators ask of a member: status, commands, HTTP and the web page."""

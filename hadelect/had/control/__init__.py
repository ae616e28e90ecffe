"""The parts of a member that serve operators: the status, the commands, HTTP and the web page."""

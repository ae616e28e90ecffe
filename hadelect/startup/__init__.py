"""What both daemons do at a start and a reload: they check the configuration, and open files."""

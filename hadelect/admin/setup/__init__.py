"""Does the work of `hadelect init`, `check config`, `certs`, `activate` and `deactivate`."""

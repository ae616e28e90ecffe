"""Does the work of `hadelect init`, `certs`, `activate` and `deactivate`.

No daemon imports this package.
"""

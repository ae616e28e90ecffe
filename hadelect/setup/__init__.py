"""Does the work of `hadelect init`, `check config`, `certs`, `activate` and `deactivate`.

No daemon imports this package.
"""

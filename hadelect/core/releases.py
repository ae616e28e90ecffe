"""Says which releases of hadelect cannot be in one pool with this release."""

TOO_OLD = tuple(f"0.{minor}." for minor in range(8))


def release_refusal(version: str) -> str:
    """Return why a member with this release is refused, as a predicate, or "" if it is not."""
    if not version.startswith(TOO_OLD):
        return ""
    return f"runs hadelect {version}, which is too old; upgrade it to 0.8.0 first"

"""A listing of the public interface, its text, and the rule by which two listings are compared.

A line names one thing, and then what users may rely on:

    option hadelect status --format | takes 1 choice | choice json | choice table | default table

A later release must keep every line and every claim. Limits are the other way round: a later
release may drop or widen them, but may not add or narrow one for a thing that existed.
"""

from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).parent
DECLARED, OBSERVED = HERE / "declared.txt", HERE / "observed.txt"
BAR = " | "
REQUIRES, AT_LEAST, AT_MOST = LIMITS = ("requires ", "at least ", "at most ")


class Listing(dict[str, set[str]]):
    def add(self, thing: str, *claims: str) -> None:
        """Add the thing, and those of the claims that are not empty."""
        assert not any(BAR in text or "\n" in text for text in (thing, *claims)), (thing, claims)
        self.setdefault(thing, set()).update(filter(None, claims))

    def add_range(self, thing: str, low: float | None, high: float | None) -> None:
        for limit, value in ((AT_LEAST, low), (AT_MOST, high)):
            self.add(thing, "" if value is None else f"{limit}{value:.15g}")

    def common(self, other: Listing) -> Listing:
        return Listing({thing: self[thing] & other[thing] for thing in self if thing in other})

    def text(self) -> str:
        return "".join(f"{BAR.join([thing, *sorted(self[thing])])}\n" for thing in sorted(self))


def parsed(text: str) -> Listing:
    rows = (line.split(BAR) for line in text.splitlines() if not line.startswith("#"))
    return Listing({thing: set(claims) for thing, *claims in rows})


def breaches(old: Listing, new: Listing) -> Iterator[str]:
    """Yield every difference that is not an addition."""
    for thing, claims in sorted(old.items()):
        if thing not in new:
            yield f"{thing}: gone"
            continue
        for claim in sorted(claims - new[thing]):
            if not claim.startswith(LIMITS):
                yield f"{thing}: no longer `{claim}`"
        for claim in sorted(new[thing] - claims):
            if claim.startswith(LIMITS) and not any(_is_wider(claim, one) for one in claims):
                yield f"{thing}: now `{claim}`"


def _is_wider(new: str, old: str) -> bool:
    for limit, sign in ((AT_LEAST, -1), (AT_MOST, 1)):
        if new.startswith(limit) and old.startswith(limit):
            return sign * float(new.removeprefix(limit)) > sign * float(old.removeprefix(limit))
    return False

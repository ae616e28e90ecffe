"""What the scheduler's state ever was, in the whole pool: each content is an older one + a write.

What a content contains is known for certain here, by its descent: no member can see that.
"""

from dataclasses import dataclass, field

from hadelect.core.frozen import frozen_struct
from hadelect.core.versions import BreakCause, Version
from hadelect.core.vocabulary import NO_TERM, Term

Content = int
NOTHING: Content = 0  # No file at all: contained in everything.
UNSEEN_MS = 1_000  # A stranger's write that the policy cannot have noticed yet.
FAILED_MS = 60_000  # A transfer that failed explains a start without it for so long.


@dataclass
class Contents:
    _older: list[Content] = field(default_factory=lambda: [NOTHING])
    _written_at: list[int] = field(default_factory=lambda: [0])
    _empty: list[bool] = field(default_factory=lambda: [True])
    strange: set[Content] = field(default_factory=set)  # By no scheduler, on a copy.
    # What a power cut left of a content: some of its files are empty.
    crash_images: dict[Content, Content] = field(default_factory=dict)

    def write(self, onto: Content, now: int, *, empty: bool = False) -> Content:
        """The next content after that one. `empty`: it was all deleted, with consent."""
        self._older.append(onto)
        self._written_at.append(now)
        self._empty.append(empty)
        return len(self._older) - 1

    def adopt(self, content: Content, now: int) -> None:
        """A leader starts on it: what strangers wrote is the pool's state from here on."""
        adopted = {one for one in self.strange if self.contains(content, one)}
        self.strange -= adopted
        for one in adopted:
            self._written_at[one] = now

    def brought_back(self, content: Content, besides: Content, now: int) -> None:
        """It is the state again, by accident or on purpose. What it has and `besides` lacks was not
        in the state until now.
        """
        while not self.contains(besides, content):
            self._written_at[content] = max(self._written_at[content], now)
            content = self._older[content]

    def older(self, content: Content, steps: int) -> Content:
        """What it was so many writes ago, or its first write."""
        while steps and self._older[content] != NOTHING:
            content, steps = self._older[content], steps - 1
        return content

    def contains(self, content: Content, older: Content) -> bool:
        """Whether all that was in `older` is in `content`, or was given up on purpose."""
        while content > older:
            content = self._older[content]
        return content == older

    def is_empty(self, content: Content) -> bool:
        return self._empty[content]

    def written_at(self, content: Content) -> int:
        return self._written_at[content]

    def first_missing(self, content: Content, of: Content) -> Content:
        """The oldest write of `of` that `content` lacks; NOTHING: it lacks none."""
        missing = NOTHING
        while not self.contains(content, of):
            missing, of = of, self._older[of]
        return missing


def digest_of(content: Content) -> str:
    return f"{content:08x}"


@frozen_struct
class Legacy:
    """Of a leadership: what its tree left, and since when that writes no more."""

    term: Term = NO_TERM
    content: Content = NOTHING
    at: int = 0


@dataclass
class Seen:
    """Of one member."""

    held: Version | None = None
    held_since: int = 0
    consent: bool = False  # An operator accepted a loss since its last start …
    accepted_at: int = -UNSEEN_MS  # … at this time.
    told_loss: bool = False
    owes: str = ""  # It has started with a loss, and must say so.
    stranger_at: int = -UNSEEN_MS  # Somebody else wrote to its live files.
    failed_at: int = -FAILED_MS  # A transfer to it, or a write of its own.
    last: Legacy = Legacy()
    started: Term = NO_TERM  # Of its last tree.
    exec_failed: Term = NO_TERM  # The last in which a start failed.
    led: Term = NO_TERM  # The last in which its daemon heard of a start.
    on_a_break: bool = False  # Its last start was on files that do not continue its version.
    looks_like: BreakCause | None = None  # The last accident to its files.
    edited: bool = False  # A version has somebody's changes since its last tree.
    may_drop: bool = False  # An operator allows one replacement without a saved copy.

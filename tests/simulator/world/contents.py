"""Every content that the scheduler's files ever had, on any machine.

A content is an older content plus one write. So the simulator knows for certain which writes a
content contains, which no member can know.
"""

from dataclasses import dataclass, field

type Content = int
NOTHING: Content = 0  # There is no file. Every content contains this one.


@dataclass
class Contents:
    _older: list[Content] = field(default_factory=lambda: [NOTHING])
    _written_at: list[int] = field(default_factory=lambda: [0])
    _empty: list[bool] = field(default_factory=lambda: [True])
    strange: set[Content] = field(default_factory=set)  # No scheduler wrote these.
    # A crash image is what a power cut left of a content: some of its files are empty.
    crash_images: dict[Content, Content] = field(default_factory=dict)

    def write(self, onto: Content, now: int, *, empty: bool = False) -> Content:
        """Return a new content. With `empty`, the write deletes all files with consent."""
        self._older.append(onto)
        self._written_at.append(now)
        self._empty.append(empty)
        return len(self._older) - 1

    def adopt(self, content: Content, now: int) -> None:
        """Treat the foreign writes in `content` as made now, because a leader starts on them."""
        adopted = {one for one in self.strange if self.contains(content, one)}
        self.strange -= adopted
        for one in adopted:
            self._written_at[one] = now

    def brought_back(self, content: Content, besides: Content, now: int) -> None:
        """Treat the writes that `content` has and `besides` lacks as made now."""
        while not self.contains(besides, content):
            self._written_at[content] = max(self._written_at[content], now)
            content = self._older[content]

    def older(self, content: Content, steps: int) -> Content:
        """Return the content of `steps` writes ago, but go back no further than the first write."""
        while steps and self._older[content] != NOTHING:
            content, steps = self._older[content], steps - 1
        return content

    def before(self, write: Content) -> Content:
        """Return the content onto which `write` was made."""
        return self._older[write]

    def contains(self, content: Content, older: Content) -> bool:
        """Return whether every write of `older` is in `content`, or was deleted with consent."""
        while content > older:
            content = self._older[content]
        return content == older

    def is_empty(self, content: Content) -> bool:
        return self._empty[content]

    def written_at(self, content: Content) -> int:
        return self._written_at[content]

    def first_missing(self, content: Content, of: Content) -> Content:
        """Return the oldest write of `of` that `content` lacks, or NOTHING if it lacks none."""
        missing = NOTHING
        while not self.contains(content, of):
            missing, of = of, self._older[of]
        return missing


def digest_of(content: Content) -> str:
    return f"{content:08x}"


def content_of(digest: str) -> Content:
    return int(digest, 16)

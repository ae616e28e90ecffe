"""Names to addresses: bounded waiting, last known answers, several addresses."""

import asyncio
import threading

import pytest

from hadelect.config.model import Address
from hadelect.core.vocabulary import Name
from hadelect.net import transport as resolver_module
from hadelect.net.transport import AddressBook, Endpoint, Resolver, Unresolvable
from tests.support.waiting import async_wait_until

CM1 = Address("cm1:51450", "cm1", 51450)
NAME = Name("cm1:51450")


@pytest.fixture
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Wait for a slow look-up on a busy machine, even if an older address is known."""
    monkeypatch.setattr(resolver_module, "KNOWN_SECONDS", 30)


class StandInLookup:
    """Stands in for the system's resolver, which no test can make hang."""

    def __init__(self, *addresses: str) -> None:
        self.addresses = addresses
        self.answers = threading.Event()
        self.answers.set()
        self.asked = 0

    def __call__(self, host: str) -> tuple[str, ...]:
        self.asked += 1
        self.answers.wait()
        if not self.addresses:
            raise OSError("Name or service not known")
        return self.addresses


async def test_an_address_needs_no_resolver() -> None:
    system = StandInLookup()
    resolver = Resolver(system)
    assert await resolver.resolve("10.0.0.1", 1) == ("10.0.0.1",)
    assert await resolver.resolve("::1", 1) == ("::1",)
    assert system.asked == 0


async def test_a_hung_lookup_times_out_and_is_shared_by_all_callers() -> None:
    system = StandInLookup("10.0.0.1")
    system.answers.clear()
    resolver = Resolver(system)
    for _ in range(3):
        with pytest.raises(Unresolvable, match="no answer within 0.05 s"):
            await resolver.resolve("cm1", 0.05)
    await async_wait_until(lambda: system.asked)
    assert system.asked == 1
    system.answers.set()
    assert await resolver.resolve("cm1", 5) == ("10.0.0.1",)


async def test_the_last_known_address_is_used_if_the_resolver_fails_or_hangs() -> None:
    system = StandInLookup("10.0.0.1")
    resolver = Resolver(system)
    assert await resolver.resolve("cm1", 5) == ("10.0.0.1",)
    system.addresses = ()
    assert await resolver.resolve("cm1", 5) == ("10.0.0.1",)
    system.answers.clear()
    assert await resolver.resolve("cm1", 0.05) == ("10.0.0.1",)
    system.answers.set()


@pytest.mark.usefixtures("_patient")
async def test_a_lookup_that_gets_no_thread_uses_the_last_address_and_is_tried_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    system = StandInLookup("10.0.0.1")
    resolver = Resolver(system)
    assert await resolver.resolve("cm1", 5) == ("10.0.0.1",)

    def refuse(_: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        assert await resolver.resolve("cm1", 5) == ("10.0.0.1",)
        with pytest.raises(Unresolvable, match="can't start new thread"):
            await resolver.resolve("cm2", 5)
    await asyncio.sleep(0)  # The loop takes note of the end of that look-up.
    system.addresses = ("10.0.0.2",)
    assert await resolver.resolve("cm1", 5) == ("10.0.0.2",)


async def test_a_name_without_an_address_is_unresolvable() -> None:
    with pytest.raises(Unresolvable, match="cm1 does not resolve: Name or service not known"):
        await Resolver(StandInLookup()).resolve("cm1", 5)


@pytest.mark.usefixtures("_patient")
async def test_each_change_of_an_address_is_reported_once() -> None:
    system = StandInLookup("10.0.0.1")
    changes: list[Endpoint | None] = []
    book = AddressBook((CM1,), Resolver(system), lambda: changes.append(book.endpoint(NAME)))
    assert book.endpoint(NAME) is None
    for address in ("10.0.0.1", "10.0.0.1", "10.0.0.2"):
        system.addresses = (address,)
        assert await book.refresh(NAME, 5) == Endpoint(address, 51450)
    assert changes == [Endpoint("10.0.0.1", 51450), Endpoint("10.0.0.2", 51450)]
    assert book.everywhere() == [Endpoint("10.0.0.2", 51450)]


@pytest.mark.usefixtures("_patient")
async def test_the_next_address_is_tried_when_one_does_not_answer() -> None:
    """A death notice gets no answer, so it goes to all addresses."""
    told: list[list[Endpoint]] = []
    system = StandInLookup("10.0.0.1", "fd00::1")
    book = AddressBook((CM1,), Resolver(system), lambda: told.append(book.everywhere()))
    tried = []
    for _ in range(3):
        tried.append(await book.refresh(NAME, 5))
        book.unanswered(NAME)
    assert told == [[Endpoint("10.0.0.1", 51450), Endpoint("fd00::1", 51450)]]
    book.found(NAME, "10.0.0.1")
    assert book.endpoint(NAME) == Endpoint("10.0.0.1", 51450)
    system.addresses = ("fd00::1", "10.0.0.1")
    assert await book.refresh(NAME, 5) == Endpoint("10.0.0.1", 51450)
    assert len(told) == 1
    book.found(NAME, "10.9.9.9")
    assert book.endpoint(NAME) == Endpoint("10.0.0.1", 51450)
    targets = [endpoint.target for endpoint in tried]
    assert targets == ["ipv4:10.0.0.1:51450", "ipv6:[fd00::1]:51450", "ipv4:10.0.0.1:51450"]


async def test_a_name_that_does_not_resolve_does_not_block_the_other_peers() -> None:
    def look(host: str) -> tuple[str, ...]:
        if host == "cm2":
            raise OSError("no")
        return ("10.0.0.1",)

    cm2 = Address("cm2:1", "cm2", 1)
    book = AddressBook((CM1, cm2), Resolver(look), lambda: None)
    keeping = asyncio.create_task(book.keep())
    await async_wait_until(lambda: book.endpoint(NAME))
    assert book.endpoint(Name("cm2:1")) is None
    assert not keeping.done()
    keeping.cancel()

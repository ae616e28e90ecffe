"""Finds out whether the machine of a hung scheduler is still on, while its HAD says nothing.

After `systemctl restart`, that HAD stays away for minutes, because systemd waits for the hung
process. Its kernel refuses a connection meanwhile, which a machine that is off does not do.
"""

import asyncio

from hadelect.core.events import MachineAnswered
from hadelect.core.scheduler.hung_peers import awaited
from hadelect.core.vocabulary import Name
from hadelect.had.driver import Driver
from hadelect.net.transport import AddressBook

TRIES_IN_A_LEASE = 5


async def keep_probing_hung_machines(driver: Driver, book: AddressBook) -> None:
    async def probe(name: Name, seconds: float) -> None:
        if (endpoint := book.endpoint(name)) and await _is_on(endpoint.ip, endpoint.port, seconds):
            driver.hear(MachineAnswered(name))

    while True:
        state = await driver.until(lambda state: bool(awaited(driver.rules, state)))
        pause_ms = driver.rules.lease_ms / TRIES_IN_A_LEASE
        silent = (
            one for one in awaited(driver.rules, state) if driver.now - one.heard_at > pause_ms
        )
        probes = [probe(peer.name, pause_ms / 1000) for peer in silent]
        await asyncio.gather(asyncio.sleep(pause_ms / 1000), *probes)


async def _is_on(ip: str, port: int, seconds: float) -> bool:
    try:
        async with asyncio.timeout(seconds):
            _, writer = await asyncio.open_connection(ip, port)
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    writer.close()
    return True

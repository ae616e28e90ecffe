"""Carries out `hadelect state forget NAME --pool`.

One name may stand for different files on each head node, and a deletion cannot be undone. So the
copy on the head node where the command is typed decides: only copies with its content are deleted.
"""

import asyncio
import shlex
from collections.abc import Sequence

from hadelect.core.texts.pool_name import HADELECT
from hadelect.core.vocabulary import Name
from hadelect.pb import replication_pb2 as pb
from hadelect.replication.files.disk import StoreError
from hadelect.replication.network.copy_exchange import CopyExchange, Forgotten
from hadelect.replication.network.transfer import PeerError
from hadelect.system.text import printable


async def forget_in_pool(
    exchange: CopyExchange, me: Name, peers: Sequence[Name], name: str, because: str
) -> pb.OrderReply:
    """Return what has happened on each head node. The reply is `ok` if no such copy is left."""
    try:
        copy = await exchange.saved_copy(name)
        if copy is None:
            text = (
                f"there is no saved copy {printable(name[:200])} on {me}, so nothing is deleted;"
                f" type this on a head node that has it (`{HADELECT} state list`)"
            )
            return pb.OrderReply(ok=False, text=text)
        digest = (await exchange.read_through(copy)).digest
        await exchange.forget_own(copy, because)
    except StoreError as error:
        text = (
            f"on {me}, {error}; no other head node was asked. Without --pool, the command deletes"
            " the copy on this head node without reading it"
        )
        return pb.OrderReply(ok=False, text=text)
    asked = (_ask(exchange, peer, copy.name, digest, because) for peer in peers)
    answers = await asyncio.gather(*asked)
    texts = [f"{copy.name} is deleted on {me}", *(text for _, text in answers)]
    is_gone = all(is_gone for is_gone, _ in answers)
    if not is_gone:
        command = f"`{HADELECT} state forget {shlex.quote(copy.name)}`"
        texts.append(f"look at each copy that is left, and type {command} on its head node")
    return pb.OrderReply(ok=is_gone, text=printable("; ".join(texts)))


async def _ask(
    exchange: CopyExchange, peer: Name, name: str, digest: str, because: str
) -> tuple[bool, str]:
    try:
        outcome = await exchange.forget(peer, name, digest, because)
    except PeerError as error:
        return False, f"{peer} may still have it ({error})"
    if outcome == Forgotten.OUTCOME_DELETED:
        return True, f"it is deleted on {peer}"
    if outcome == Forgotten.OUTCOME_ABSENT:
        return True, f"{peer} has no such copy"
    return False, f"it stays on {peer}, where it has other content"

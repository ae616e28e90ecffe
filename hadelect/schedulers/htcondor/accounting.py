"""Sends the users' priorities to the collectors, where `condor_userprio` reads them.

The negotiator can do that itself, but it then matches no job while it waits for a dead collector.
So hadelect switches that off (defaults.py), and the leader's HAD sends the accounting ads instead.
"""

import re
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

from hadelect.schedulers.htcondor.tools import Tools

# The time limit for `condor_userprio`. The negotiator answers only between two negotiation cycles.
CYCLE_SECONDS = 600.0
SHOWN_SECONDS = 86_400  # `condor_userprio` shows the users of the last day.
QUESTION = ("-negotiator", "-long", "-modular")


def publish(tools: Tools, own: str, collectors: Sequence[str], *, is_only: bool) -> None:
    """Fetch the users' priorities from the negotiator, and send them to all `collectors`.

    `own` is this member's collector, through which the negotiator is found. If the pool allows only
    one negotiator (`is_only`), the priorities that other negotiators have sent are removed, so that
    no user is listed twice after a move. Failures are ignored, because `hadelect status` reports a
    daemon that does not answer.
    """
    names = tools.run("condor_status", "-pool", own, "-negotiator", "-af:V", "Name").output.split()
    modular = {"USERPRIO_USE_NEGOTIATOR_MODULAR_QUERY": "true"}
    asked = tools.run("condor_userprio", "-pool", own, *QUESTION, seconds=CYCLE_SECONDS, **modular)
    if asked.code != 0 or len(names) != 1:
        return
    ads = "\n".join(ads_in(asked.output, names[0], int(time.time())))
    others = f'MyType = "Query"\nRequirements = NegotiatorName =!= {names[0]}\n'

    def send(collector: str) -> None:
        advertise = ("condor_advertise", "-pool", collector)
        sent = tools.run(*advertise, "-multiple", "UPDATE_ACCOUNTING_AD", given=ads)
        if sent.code == 0 and is_only:
            tools.run(*advertise, "INVALIDATE_ACCOUNTING_ADS", given=others)

    with ThreadPoolExecutor(len(collectors)) as threads:
        list(threads.map(send, collectors))


def ads_in(printed: str, quoted_name: str, now: int) -> Iterator[str]:
    """Yield the ads for the collectors, from the output of `condor_userprio -long`.

    A user whose last slot was more than SHOWN_SECONDS ago gets no ad. A group always gets one.
    """
    more = f'MyType = "Accounting"\nNegotiatorName = {quoted_name}\nLastUpdate = {now}\n'
    for ad in filter(None, map(str.strip, printed.split("\n\n"))):
        used = re.search(r"^LastUsageTime = (\d+)$", ad, re.MULTILINE)
        is_old = used is not None and 0 < int(used[1]) < now - SHOWN_SECONDS
        if not is_old or "IsAccountingGroup = true" in ad.splitlines():
            yield f"{ad}\n{more}"

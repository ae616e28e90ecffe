"""The overview of the election names only code and files that exist."""

import re

from hadelect.core import election, member, messages
from hadelect.core.election import candidate, leader, lease, lock, primary, resign, voter
from hadelect.core.queries import ranking
from hadelect.core.vocabulary import Rules
from tests.support.processes import ROOT

OWNERS = (candidate, leader, lease, lock, member, primary, ranking, resign, voter, Rules)


def test_the_functions_and_messages_in_the_overview_exist():
    owners = {owner.__name__.rpartition(".")[2]: owner for owner in OWNERS} | {"": messages}
    named = [name.rpartition(".") for name in re.findall("`(.+?)`", election.__doc__)]
    assert named
    assert [name for owner, _, name in named if not hasattr(owners[owner], name)] == []


def test_the_trace_and_the_page_in_the_overview_exist():
    trace, page = re.findall(r"(?:tests|docs)/\S+", election.__doc__)
    assert (ROOT / trace).is_file()
    assert (ROOT / page).is_file()

"""HAD_COLLECTOR_ADDRESSES pairs each head node with an address, whatever the order of HAD_LIST."""

import pytest

from hadelect.config.errors import ConfigError
from hadelect.config.load import load

HEADS = "127.0.0.2:51450, 127.0.0.1:51450, 10.77.0.2:51450"
NAMED = "127.0.0.1:51450, cm2.example.org:51450"


def loaded(home, listed, heads=HEADS, **more):
    usual = {"HAD_ALLOW_INSECURE": "true", "HAD_ARBITRATION": "none", "NEGOTIATOR": "/bin/true"}
    lines = usual | more | {"HAD_LIST": heads, "HAD_COLLECTOR_ADDRESSES": listed}
    lines |= {"HAD_MEMBER": "127.0.0.1:51450", "HAD_STATE_DIR": home}
    (home / "conf").write_text("".join(f"{name} = {value}\n" for name, value in lines.items()))
    return load(home / "conf")


def pairs(config):
    return {one.head.host: str(one.ip) for one in config.collector_addresses}


@pytest.mark.parametrize(
    "listed",
    [
        "127.0.0.1=10.77.0.101, cm2.example.org=10.77.0.102",
        "CM2 = 10.77.0.102   127.0.0.1 = 10.77.0.101,",
        "127.0.0.1=10.77.0.101,cm2=10.77.0.102,removed=10.77.0.103",
    ],
)
def test_the_usual_notations_give_the_same_pairs(tmp_path, listed):
    config = loaded(tmp_path, listed, NAMED)
    assert pairs(config) == {"127.0.0.1": "10.77.0.101", "cm2.example.org": "10.77.0.102"}
    assert not [text for text in config.warnings if "HAD_COLLECTOR_ADDRESSES" in text]


@pytest.mark.parametrize(
    ("listed", "why"),
    [
        ("10.77.0.101, 10.77.0.102", "must pair each head node"),
        ("127.0.0.1=collector1.example.org", "must pair each head node"),
        ("127.0.0.1=10.77.0.101/24", "must pair each head node"),
        ("127.0.0.1=fd77::101", "an IPv4 address"),
        ("127.0.0.1=224.0.0.1", "no machine can use"),
        ("127.0.0.1=10.77.0.101, 10.77.0.2=10.77.0.101", "names 10.77.0.101 twice"),
        ("127.0.0.1=10.77.0.2", "is the address of 10.77.0.2:51450"),
        ("127.0.0.1=10.77.0.100", "is HAD_SERVICE_ADDRESS"),
    ],
)
def test_a_wrong_list_is_refused_with_its_cause(tmp_path, listed, why):
    with pytest.raises(ConfigError, match=why):
        loaded(tmp_path, listed, HAD_SERVICE_ADDRESS="10.77.0.100/24")


def test_a_head_node_without_an_address_is_named_in_a_warning(tmp_path):
    config = loaded(tmp_path, "127.0.0.1=10.77.0.101, cm22=10.77.0.102", NAMED)
    assert any("has no address for cm2.example.org" in text for text in config.warnings)


def test_members_with_different_lists_notice_that(tmp_path):
    lists = ("", "127.0.0.1=10.77.0.101", "127.0.0.1=10.77.0.111")
    assert len({loaded(tmp_path, listed).digest for listed in lists}) == len(lists)

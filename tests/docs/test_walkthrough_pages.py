"""How the walk-throughs are read, compared and recorded. tests/real types them on real machines."""

import shlex
from pathlib import Path

import pytest

from tests.docs.command_lines import unknown_in
from tests.real.walkthrough import (
    PROMPT,
    Block,
    Command,
    Power,
    agrees,
    on_screen,
    recorded,
    steps_of,
)
from tests.support.processes import ROOT

README = ROOT / "README.md"
TRANSCRIPTS = [
    ROOT / f"tests/real/transcripts/{name}.md" for name in ("slurm", "htcondor", "torque")
]
PAGE = """\
Switch cm1 off.

<!-- test: power off cm1 -->
<!-- test: exit 1 -->
<!-- test: repeat until degraded -->
```console
alice@login:~$ squeue
root@cm2:/etc# hadelect status
cm2 leads since 17:01:22, lag 0.3 s
…
degraded
```

```console
root@cm2:~# sync
```
"""
SHOWN = ["cm2 leads since 17:01:22, lag 0.3 s", "…", "degraded"]


def commands_of(page: str) -> list[Command]:
    return [one for step in steps_of(page) if isinstance(step, Block) for one in step.commands]


def test_a_page_is_parsed_into_its_steps() -> None:
    squeue = Command("alice", "login", "~", "squeue", 7)
    status = Command("root", "cm2", "/etc", "hadelect status", 8, SHOWN, code=1)
    assert steps_of(PAGE) == [
        Power("cm1", is_on=False),
        Block([squeue, status], until="degraded"),
        Block([Command("root", "cm2", "~", "sync", 15)]),
    ]


def test_a_backslash_continues_a_command() -> None:
    page = "```console\nroot@cm1:~# hadelect init \\\n    --force\nwrote it\n```"
    assert commands_of(page) == [
        Command("root", "cm1", "~", "hadelect init --force", 3, ["wrote it"])
    ]


@pytest.mark.parametrize(
    "page",
    ["<!-- test: reboot cm1 -->", "```console\n% squeue\n```", "    root@cm1:~# sync"],
)
def test_no_step_is_skipped_silently(page: str) -> None:
    with pytest.raises(ValueError, match="is not understood"):
        steps_of(page)


def test_numbers_line_breaks_and_cuts_may_differ() -> None:
    assert agrees(SHOWN, ["cm2  leads since 9:15:00,", "lag 12 ms", "one", "two", "degraded"])


@pytest.mark.parametrize(
    ("shown", "real"),
    [
        (SHOWN, ["cm1 leads since 17:01:22, lag 0.3 s", "degraded"]),
        (SHOWN, ["cm2 has led since 17:01:22, lag 0.3 s", "degraded"]),
        (SHOWN, ["cm2 leads since 17:01:22, lag 0.3 s"]),
        (SHOWN, [*SHOWN, "a new last line"]),
        ([], ["warning"]),
        (["MessageTimeout=30"], ["MessageTimeout=60"]),
        (["at 10.0.0.100"], ["at 10.0.0.1"]),
    ],
)
def test_a_stale_page_fails(shown: list[str], real: list[str]) -> None:
    assert not agrees(shown, real)


def test_recording_keeps_the_cuts_and_the_prose() -> None:
    squeue, status, _ = commands_of(PAGE)
    real = ["new", "cm2 leads since 09:00:00, lag 1.5 s", "one", "two", "degraded"]
    expected = PAGE.replace("squeue\n", "squeue\nJOBID\n").replace(SHOWN[0], f"new\n{real[1]}")
    assert recorded(PAGE, [(squeue, ["JOBID"]), (status, real)]) == expected


def test_only_what_stays_on_the_screen_is_taken() -> None:
    assert on_screen("10%\r100% \r\n\r\n\x1b[1mdone\x1b[0m\r\n") == ["100%", "", "done"]


def ours_in(page: Path) -> list[list[str]]:
    typed = [shlex.split(command.text) for command in commands_of(page.read_text())]
    return [words[1:] for words in typed if words[0] == "hadelect"]


@pytest.mark.parametrize("page", [README, *TRANSCRIPTS], ids=lambda page: page.name)
def test_the_commands_of_a_walkthrough_exist(page: Path) -> None:
    assert ours_in(page)
    assert [words for words in ours_in(page) if unknown_in(words)] == []


@pytest.mark.parametrize("transcript", TRANSCRIPTS, ids=lambda page: page.name)
def test_a_transcript_begins_as_the_page_of_its_scheduler_says(transcript: Path) -> None:
    init = next(words for words in ours_in(transcript) if words[0] == "init")
    assert f"hadelect {shlex.join(init)}\n" in (ROOT / "docs/admin" / transcript.name).read_text()


def test_no_command_in_the_readme_is_cut_off() -> None:
    lines = README.read_text().splitlines()
    commands = [line for line in lines if PROMPT.match(line) or line.startswith("    ")]
    assert max(map(len, commands)) <= 90

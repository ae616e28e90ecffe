"""The web page of a real pool, in a real browser on one of its hosts."""

import importlib
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.e2e.administrator import run_hadelect
from tests.e2e.host import Host, Part
from tests.e2e.lab import Lab, PoolSpec
from tests.e2e.replicas import Replicas
from tests.support import needs

PICTURES = os.environ.get("HADELECT_PICTURES")
PATIENT = 60_000  # Milliseconds.


@contextmanager
def browser(host: Host, home: Path) -> Iterator[Any]:
    """Yield a page of a browser that runs on this host."""
    chromium = shutil.which("chromium")
    needs.Need("chromium, which `make test-all` installs", lambda: chromium).require()
    needs.module("playwright").require()
    api = importlib.import_module("playwright.sync_api")
    inside = home / "chromium"
    inside.write_text(f'#!/bin/sh\nexec {" ".join(host.inside())} {chromium} "$@"\n')
    inside.chmod(0o755)
    with api.sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=inside, timeout=PATIENT)
        page = running.new_page(viewport={"width": 1280, "height": 800})
        page.set_default_timeout(PATIENT)
        yield page
        running.close()


def test_the_page_shows_pauses_moves_and_faults_without_a_reload(
    replicated: Callable[..., Replicas], tmp_path: Path
) -> None:
    replicas = replicated("majority")
    replicas.start_all()
    lab = replicas.lab
    first = lab.switch_to_long_lease()
    second, third = lab.peers(first)

    def wait_for_text(where: str, *texts: str) -> None:
        for text in texts:
            page.locator(where, has_text=text).first.wait_for()

    def picture(name: str) -> None:
        if PICTURES:
            page.screenshot(path=Path(PICTURES) / f"{name}.png", full_page=True)

    with browser(third, tmp_path) as page:
        page.goto(f"http://{third.address}:9460/")
        wait_for_text("h1", f"{first.address} leads")
        wait_for_text("#members", "copy of the state")
        wait_for_text("[data-state=good]", "NEGOTIATOR runs", "survives 1 failure")
        assert first.cli("pause", "--reason", "<b>new</b> switches").returncode == 0
        wait_for_text("h1", "nobody takes over")
        wait_for_text("header", "<b>new</b> switches")
        picture("paused")
        assert first.cli("resume").returncode == 0
        wait_for_text("header", "NEGOTIATOR runs")
        moved = first.cli("handover", "--to", second.name, "--reason", "<i>new</i> kernel")
        assert moved.returncode == 0, moved.stderr
        wait_for_text("h1", f"{second.address} leads")
        wait_for_text("#changes", "planned by", "<i>new</i> kernel")
        lab.switch_to_long_lease()
        lab.net.part(first.number, third.number)
        wait_for_text("#links", "do not hear each other")
        wait_for_text("#members", f"{second.address} does")
        picture("cut")
        lab.net.join(first.number, third.number)
        page.locator("#links").wait_for(state="hidden")
        lab.switch_to_long_lease()
        second.power_off()
        wait_for_text("h1", f"{first.address} leads")
        wait_for_text("#changes", f"takes over from {second.address}")
        wait_for_text("[data-state=warn]", "degraded")
        picture("dead")
        assert "<i>new</i> kernel, by " in first.cli("history", "--moves").stdout
        third.end()
        wait_for_text("h1", f"No answer from {third.address}")
        picture("stale")
        lab.start(third)
        # Ask who leads, because the lease may have run out.
        wait_for_text("h1", f"{lab.wait_for_leader(first, third).address} leads")
        third.end()
        page.get_by_role("link", name=first.address).click()
        page.wait_for_url(f"http://{first.address}:9460/")
        wait_for_text("h1", "leads")
        picture("other")


def test_the_page_has_the_colour_of_status(
    build: Callable[[PoolSpec], Lab], tmp_path: Path
) -> None:
    """The page is amber with a drained member, red without a scheduler, and otherwise green."""
    veto = tmp_path / "veto"
    hook = ("HAD_PRE_START", f"/usr/bin/test ! -e {veto}")
    lab = build(PoolSpec("majority", more=(hook, ("HAD_UNFIT_COOLDOWN", 1))))
    lab.start()
    leader = lab.switch_to_long_lease()
    standby = lab.peers(leader)[0]
    with browser(standby, tmp_path) as page:
        page.goto(f"http://{standby.address}:9460/")
        page.locator("[data-state=good]").wait_for()
        run_hadelect(standby, "drain", standby.name, "--reason", "a disk")
        page.locator("[data-state=warn]").wait_for()
        assert standby.cli("status").returncode == 1
        run_hadelect(standby, "undrain", standby.name)
        page.locator("[data-state=good]").wait_for()
        veto.touch()
        leader.kill(Part.CONTROLLEE)
        page.locator("[data-state=bad]").wait_for()
        assert not lab.controllees()
        veto.unlink()
        page.locator("[data-state=good]", has_text="NEGOTIATOR runs").wait_for()

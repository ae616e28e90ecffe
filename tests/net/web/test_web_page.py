"""The web page in a real browser, with a server whose answers each test chooses.

HADELECT_PICTURES=DIRECTORY keeps a picture of every page.
"""

import json
import os
import shutil
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.json_format import ParseDict

from hadelect.core.effects import Emit
from hadelect.core.frozen import replace
from hadelect.core.replication.versions import Replica
from hadelect.core.texts.log_events import Kind, logged
from hadelect.core.vocabulary import Hold, Role
from hadelect.had.control.timeline import ReadHistory, timeline_dict
from hadelect.net.web.server import HttpServer, HttpView, WebView
from hadelect.pb.control_pb2 import Notice, StatusReply
from hadelect.reports.faults.notices import put_notices
from hadelect.reports.history.history_file import entry_for
from hadelect.reports.status.reply import status_of
from hadelect.reports.status.status_json import status_dict
from hadelect.system.clock import stamp
from tests.reports.status import standby_state
from tests.support.faults import some_fault
from tests.support.seeds import few_first

pytestmark = pytest.mark.ci

CHROMIUM = next(filter(None, map(shutil.which, ("chromium", "google-chrome"))), None)
PICTURES = os.environ.get("HADELECT_PICTURES")
TIMEOUT_MS = 120_000  # Long enough for a busy machine.
A, B, C = "cm1.example.org:51450", "cm2.example.org:51450", "cm3.example.org:51450"
POOL = (A, B, C)


def api() -> Any:
    """Import playwright late, because most processes of pytest that read this file never use it."""
    return pytest.importorskip(
        "playwright.sync_api", reason="playwright is missing; see `make dev`"
    )


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    if CHROMIUM is None:
        pytest.skip("needs chromium, which `make test-ci` installs")
    with api().sync_playwright() as playwright:
        running = playwright.chromium.launch(executable_path=CHROMIUM, timeout=TIMEOUT_MS)
        yield running
        running.close()


type Open = Callable[..., Any]


@pytest.fixture
def open_page(browser: Any, request: pytest.FixtureRequest) -> Iterator[Open]:
    """Yield a function that opens a page. At the end, assert that no script has failed."""
    complaints: list[str] = []
    contexts = []

    def opened(server: HttpServer, width: int = 1280, **options: Any) -> Any:
        size = {"width": width, "height": 800}
        context = browser.new_context(viewport=size, locale="en-GB", **options)
        context.set_default_timeout(TIMEOUT_MS)
        contexts.append(context)
        page = context.new_page()
        page.on("pageerror", lambda error: complaints.append(str(error)))
        page.on("console", lambda said: complaints.append(said.text))
        page.clock.install()
        page.goto(f"http://127.0.0.1:{server.port}/")
        return page

    yield opened
    for number, context in enumerate(contexts):
        if PICTURES:
            name = f"{request.node.name}-{number}.png"
            context.pages[0].screenshot(path=Path(PICTURES) / name, full_page=True)
        context.close()
    assert [said for said in complaints if "Failed to load resource" not in said] == []


def ago(**long: float) -> str:
    return stamp(datetime.now(UTC) - timedelta(**long))


def row(name: str, **more: Any) -> dict[str, Any]:
    """A standby that hears everybody."""
    controllee = {"name": "NEGOTIATOR", "state": "stopped", "pid": None, "since": None}
    return {
        "member": name,
        "role": "PASSIVE",
        "reachable": True,
        "fit": True,
        "unfit_because": "",
        "drained": False,
        "mute": False,
        "last_heard_seconds": 0.1,
        "hears": [other for other in POOL if other != name],
        "witness": False,
        "controllee": {**controllee, "restarts": 0, "check": None},
        "replica": None,
        **more,
    }


def leader(name: str, state: str = "running", **more: Any) -> dict[str, Any]:
    controllee = {**row(name)["controllee"], "state": state, "since": ago(days=3, hours=2)}
    return row(name, role="LEADER", controllee=controllee, **more)


def copy(version: str, lag: float, problem: str = "") -> dict[str, Any]:
    return {"version": version, "lag_seconds": lag, "problem": problem, "ready": not problem}


def status(*rows: dict[str, Any], **more: Any) -> dict[str, Any]:
    """Return /status.json as a member makes it from these rows."""
    leads = next((one["member"] for one in rows if one["role"] == "LEADER"), None)
    says = {
        "pool": "physics",
        "leader": leads,
        "term": 7,
        "promise": "never two; a majority of 2 of 3 must be up: survives 1 failure now",
        "answered_by": C,
        "members": [{"leader": more.get("leader", leads), **one} for one in rows],
        **more,
    }
    view = ParseDict(says, StatusReply())
    put_notices(view, view.notices)
    return status_dict(view)


def period(name: str, since: str | None, until: str | None = None, **why: str) -> dict[str, Any]:
    told = {"cause": None, "because": None, "operator": None, **why}
    return {"member": name, "since": since, "until": until, "until_is_exact": True, **told}


def timeline_of(*leaders: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {
        "from": ago(days=1),
        "until": ago(),
        "leaders": list(leaders),
        "changes": [],
        "missing": [],
        **more,
    }


def eventful_timeline() -> dict[str, Any]:
    return timeline_of(
        period(A, None, ago(hours=15, seconds=0.04)),
        period(
            B, ago(hours=15), ago(hours=9), cause="handover", because="new kernel", operator="marie"
        ),
        period(
            A,
            ago(hours=9, seconds=-210),
            ago(hours=3, seconds=0.02),
            cause="silence",
            because=f"no heartbeat from {B} for 3.1 s",
        ),
        period(B, ago(hours=3), cause="notice", because=f"death notice of {A}, term 66"),
        changes=[
            {
                "time": ago(hours=15, minutes=1),
                "member": A,
                "because": "reload: HAD_LOG",
                "operator": "marie",
            },
            {
                "time": ago(hours=5),
                "member": A,
                "because": "NEGOTIATOR ended: its first process ended with status 44",
                "operator": None,
            },
        ],
    )


def healthy_status() -> dict[str, Any]:
    return status(
        row(A, replica=copy("66.4012", 0.4)),
        leader(B, replica=copy("66.4012", 0.0)),
        row(C, replica=copy("66.3990", 42.0)),
    )


type Serve = Callable[..., HttpServer]


@pytest.fixture
def serve() -> Iterator[Serve]:
    running = []
    why = {"member": C, "lines": []}

    def served(says: dict[str, Any], timeline: Any = None, **more: Any) -> HttpServer:
        view = HttpView(
            leads=lambda: False,
            alive=lambda: True,
            ready=lambda: True,
            status=lambda: says,
            page=lambda: "pool <physics>\n",
            metrics=lambda: b"",
            web=WebView(explain=lambda: why, timeline=lambda: timeline or eventful_timeline()),
        )
        running.append(HttpServer(("127.0.0.1", 0), replace(view, **more)))
        return running[-1]

    yield served
    for server in running:
        server.close()


def wait_for_text(page: Any, where: str, *texts: str) -> None:
    for text in texts:
        api().expect(page.locator(where)).to_contain_text(text, timeout=TIMEOUT_MS)


@pytest.mark.parametrize("options", few_first([{}, {"color_scheme": "dark"}, {"width": 390}], 1))
def test_a_healthy_pool_shows_its_leader_its_members_and_the_last_day(
    open_page: Open, serve: Serve, options: dict[str, Any]
) -> None:
    page = open_page(serve(healthy_status()), **options)
    wait_for_text(page, "h1", "cm2 leads")
    wait_for_text(page, "header", "(3 h ", "NEGOTIATOR runs")
    wait_for_text(
        page, "#members", "leads", "stands by", "66.3990, 42 s behind", "without a leader"
    )
    wait_for_text(page, "#changes", "cm2 takes over from cm1", "the leader crashed")
    wait_for_text(page, "#changes", "planned by marie: new kernel", "reload: HAD_LOG (marie)")
    assert page.locator("#links").is_hidden()
    width = page.evaluate("document.documentElement.scrollWidth - innerWidth")
    assert width <= 0, "the page scrolls sideways"


@pytest.mark.parametrize("options", few_first([{}, {"width": 390, "color_scheme": "dark"}], 1))
def test_a_pool_without_a_leader_shows_the_reasons_and_what_to_do(
    open_page: Open, serve: Serve, options: dict[str, Any]
) -> None:
    gone = {"reachable": False, "role": "UNREACHABLE", "hears": [], "last_heard_seconds": 754.0}
    rows = (row(A, **gone), row(B, **gone), row(C, drained=True, hears=[]))
    warning = "no leader: no member that is reachable is fit and undrained"
    told = timeline_of(
        *eventful_timeline()["leaders"][:-1], period(B, ago(hours=3), ago(seconds=754))
    )
    why = {
        "member": C,
        "lines": [{"text": "hears 1 of 3 voters: 2 must agree", "holds_back": True}],
    }
    web = WebView(explain=lambda: why, timeline=lambda: told)
    page = open_page(
        serve(
            status(
                *rows, notices=[{"name": "nobody_may_lead", "text": warning}], agreed={"number": 1}
            ),
            web=web,
        ),
        **options,
    )
    wait_for_text(page, "h1", "Nobody leads")
    wait_for_text(
        page, "#todo", "cm1 is unreachable", "cm2 is unreachable", "systemctl start hadelect-had"
    )
    wait_for_text(page, "#todo", "hadelect undrain cm3", "cm3: hears 1 of 3", "hadelect explain")
    wait_for_text(page, "#members", "no answer for 13 min", "nobody")


def test_a_cut_link_is_shown_even_if_it_is_cut_in_one_direction(
    open_page: Open, serve: Serve
) -> None:
    one_way = status(row(A, hears=[B]), leader(B), row(C))
    page = open_page(serve(one_way))
    wait_for_text(page, "#links", "cm1 does not hear cm3")
    assert page.locator("#links line.cut").count() == 1
    unreached = row(A, reachable=False, role="UNREACHABLE", hears=[])
    page = open_page(serve(status(unreached, leader(B), row(C, hears=[B]))))
    wait_for_text(page, "#links", "cm1 and cm3 do not hear each other")
    wait_for_text(page, "#members", "cm3 does not hear it, cm2 does")


def test_a_warning_about_a_copy_names_the_member_and_makes_the_page_amber(
    open_page: Open, serve: Serve
) -> None:
    warned = row(A)
    warned["replica"] = {"version": "7.4", "lag_seconds": 366 * 86_400, "warnings": ["mend it"]}
    page = open_page(serve(status(warned, leader(B), row(C))))
    wait_for_text(page, "#todo", "cm1: mend it")
    wait_for_text(page, "#members", "7.4, lag unknown")
    assert page.locator("html").get_attribute("data-state") == "warn"


def test_a_degraded_pool_is_amber(open_page: Open, serve: Serve) -> None:
    page = open_page(serve(status(row(A, drained=True, mute=True), leader(B), row(C))))
    wait_for_text(page, "#members", "drained · no vote")
    wait_for_text(page, "header", "cm2 leads, but the pool is degraded", "cm1 is drained")
    assert page.locator("html").get_attribute("data-state") == "warn"


def shown(page: Any) -> str:
    """Return all text of the page, once the members and the last day are drawn."""
    page.locator("#changes").wait_for()
    text = page.locator("body").inner_text()
    assert "`" not in text
    return text


def at(page: Any, time: str) -> str:
    """Return this time as the page writes it."""
    return page.evaluate("(time) => clock(time)", time)


def real_status(state: Any, **rules: Any) -> StatusReply:
    """Return what cm2 says: cm1 leads, and the witness cm3 was never heard."""
    facts = replace(standby_state.FACTS, rules=replace(standby_state.RULES, **rules))
    text = f"{standby_state.C} is not connected: no route"
    away = Notice(name="no_direct_link", text=text, member=standby_state.C, because="no route")
    return status_of(replace(facts, notices=(*facts.notices, away)), {}, state, standby_state.NOW)


def test_nobody_leads_is_not_explained_by_a_later_leader(open_page: Open, serve: Serve) -> None:
    why = {"member": C, "leader": B, "lines": [{"text": "the leader is alive", "holds_back": True}]}
    web = WebView(explain=lambda: why, timeline=timeline_of)
    page = open_page(serve(status(row(A), row(B), row(C)), web=web))
    wait_for_text(page, "h1", "Nobody leads")
    assert "is alive" not in shown(page)


def test_each_fault_is_shown_once(open_page: Open, serve: Serve) -> None:
    """The status has most faults twice: as a fault, and in a warning or in a member's row."""
    alarm = "saved copy 7.4 may hold lost changes; `hadelect state forget 7.4` deletes it"
    own = Replica(
        problem=some_fault("the disk is full"),
        warnings=(some_fault(alarm),),
        unreachable=((standby_state.A, "cut"),),
    )
    state = standby_state.replicating(own, Replica(problem=some_fault("the daemon hangs")))
    page = open_page(serve(status_dict(real_status(state)), timeline_of()))
    wait_for_text(page, "h1", "degraded")
    text = shown(page)
    for words in ("no route", "saved copy 7.4", "disk is full", "daemon hangs", "reach no standby"):
        assert text.count(words) == 1, words
    assert text.count("cannot talk") == 1
    assert "hadelect state forget 7.4" in page.locator("#todo code").all_inner_texts()
    wait_for_text(page, "#warnings", standby_state.FACTS.notices[0].text)


def test_a_pause_is_shown_once_and_hides_no_other_fault(open_page: Open, serve: Serve) -> None:
    hold = Hold(
        standby_state.A, is_pause=True, because="new switches (ann)", since=1_790_000_000, until=0
    )
    page = open_page(
        serve(status_dict(real_status(standby_state.follower(), hold=hold)), timeline_of())
    )
    wait_for_text(page, "#todo", "hadelect resume", "cm3 is unreachable")
    assert shown(page).count("new switches") == 1


def test_each_fault_shows_its_beginning_or_that_the_beginning_is_unknown(
    open_page: Open, serve: Serve
) -> None:
    away = row(A, role="UNREACHABLE", reachable=False, last_heard_seconds=754.0)

    def with_alarms(*alarms: str) -> dict[str, Any]:
        replica = {**copy("7.4", 0.0), "warnings": list(alarms)}
        replica["warning_names"] = [f"saved_copy_alarm {n}" for n, _ in enumerate(alarms)]
        return status(
            away, leader(B, replica=replica), row(C, drained=True, replica=copy("7.4", 0.0))
        )

    says, drained_at = with_alarms("an alarm of 3 s"), ago(hours=2)
    order = entry_for(Emit(Role.PASSIVE, 7, logged(Kind.DRAINED, because="a disk")), drained_at, C)
    history = ReadHistory((json.dumps({**order, "operator": "ann"}),))
    changes = timeline_dict({C: history}, None, datetime.now(UTC).timestamp())["changes"]
    page = open_page(serve(says, timeline_of(period(B, ago(hours=5)), changes=changes)))
    wait_for_text(page, "#todo li:nth-child(1)", "since ", "(13 min)")
    wait_for_text(page, "#todo li:nth-child(2)", f"since {at(page, drained_at)} (2 h")
    wait_for_text(page, "#todo li:nth-child(3)", "beginning not known")
    assert "since" not in page.locator("#more").inner_text(), "that is the leader's time"
    says.update(with_alarms("an alarm of 4 s", "a new fault"))
    wait_for_text(page, "#todo li:nth-child(4)", "a new fault", "since ")
    wait_for_text(page, "#todo li:nth-child(3)", "4 s", "beginning not known")


def test_the_page_shows_since_when_nobody_leads(open_page: Open, serve: Serve) -> None:
    """The drain is named once, although the status and the explanation both have it."""
    gone = {"reachable": False, "role": "UNREACHABLE", "hears": [], "last_heard_seconds": 754.0}
    nobody = {"name": "nobody_may_lead", "text": "no leader: nobody is fit"}
    rows = (row(A, **gone), row(B, **gone), row(C, drained=True, hears=[]))
    says, end = status(*rows, notices=[nobody]), ago(seconds=754)
    line = {"topic": "drained", "text": "drained until `hadelect undrain`", "holds_back": True}
    told = timeline_of({**period(B, ago(hours=3), end), "until_is_exact": False})
    web = WebView(explain=lambda: {"member": C, "lines": [line]}, timeline=lambda: told)
    page = open_page(serve(says, web=web))
    wait_for_text(page, "#more", f"since {at(page, end)} or earlier (at least 13 min)")
    assert shown(page).count("undrain") == 1
    assert page.locator("#warnings").is_hidden()
    wait_for_text(open_page(serve(says, timeline_of())), "#more", "beginning not known")


def test_a_leader_that_only_others_reach_makes_the_page_amber(
    open_page: Open, serve: Serve
) -> None:
    """This member knows nothing of the scheduler, so it does not say that none runs."""
    away = row(B, role="UNREACHABLE", reachable=False)
    page = open_page(serve(status(row(A), away, row(C), leader=B)))
    wait_for_text(page, "h1", "cm2 leads, say the other members")
    assert page.locator("html").get_attribute("data-state") == "warn"


def test_the_timeline_of_a_young_pool_uses_the_whole_width(open_page: Open, serve: Serve) -> None:
    young = timeline_of(period(A, ago(minutes=10), ago(minutes=5)), period(B, ago(minutes=5)))
    page = open_page(serve(healthy_status(), young))
    page.locator("#hours span").first.wait_for()
    lane = page.locator(".lane").first
    share = lane.locator("i").bounding_box()["width"] / lane.bounding_box()["width"]
    assert 0.4 < share < 0.5


def test_a_failed_stop_and_two_leaders_make_the_page_red(open_page: Open, serve: Serve) -> None:
    page = open_page(serve(status(row(A), leader(B, state="stop_failed"), row(C))))
    wait_for_text(page, "header", "cm2 leads", "NEGOTIATOR does not run", "It cannot be killed")
    assert page.locator("html").get_attribute("data-state") == "bad"
    page = open_page(serve(status(leader(A), leader(B), row(C))))
    wait_for_text(page, "h1", "cm1 and cm2 lead at the same time")
    assert page.locator("html").get_attribute("data-state") == "bad"


def test_the_copy_of_a_dead_machine_has_no_age(open_page: Open, serve: Serve) -> None:
    dead = row(A, role="UNREACHABLE", reachable=False, replica=copy("66.4012", 0.4))
    page = open_page(serve(status(dead, leader(B), row(C))))
    wait_for_text(page, "#members", "its copy of the state was 66.4012")


def test_a_page_whose_member_stops_answering_is_marked_old_and_links_to_others(
    open_page: Open, serve: Serve
) -> None:
    for more in ({}, {"alive": lambda: False}):  # The daemon is dead, or it hangs.
        beats = [True]
        server = serve(
            healthy_status(), **({"alive": lambda beats=beats: beats[0]} if more else {})
        )
        page = open_page(server)
        wait_for_text(page, "h1", "cm2 leads")
        if more:
            beats[0] = False
        else:
            page.route("**/*", lambda route: route.abort())
        page.clock.fast_forward(200_000)
        wait_for_text(page, "h1", "No answer from cm3")
        wait_for_text(page, "header", "3 min", "Who leads is not known here", "Ask another member")
        assert page.locator("html").get_attribute("data-state") == "old"
        assert page.locator("#todo a").first.get_attribute("href").startswith("http://cm1.example")


def test_html_in_names_and_reasons_is_shown_as_text(open_page: Open, serve: Serve) -> None:
    name, evil = "<script>alert(1)</script>", "<img src=x onerror=alert(1)>"
    broken = copy("7.4", 0.0, f"{evil} `{evil}`")
    unfit = row(name, unfit_because=f"unfit {evil}", fit=False, replica=broken)
    rows = (unfit, leader(B, hears=[name]))
    told = timeline_of(
        period(name, ago(hours=2), ago(hours=1), cause=evil, because=evil, operator=evil),
        period(B, ago(hours=1)),
        changes=[{"time": ago(hours=1), "member": name, "because": evil, "operator": evil}],
        missing=[{"member": name, "because": evil}],
    )
    notice = {"name": "log_fails", "text": f"warned {evil}"}
    says = status(*rows, pool=evil, notices=[notice], promise=evil, answered_by=name)
    page = open_page(serve(says, told, page=lambda: f"</pre></noscript>{evil}\n"))
    for where in ("#pool", "#todo", "#members", "#warnings", "#changes", "#source"):
        wait_for_text(page, where, evil)
    for where in ("#members", "#changes", "#source"):
        wait_for_text(page, where, name)
    wait_for_text(page, "#members code", evil)
    assert page.locator("script").count() == 1
    assert page.locator("img").count() == 0


def test_without_javascript_the_text_page_is_shown(open_page: Open, serve: Serve) -> None:
    page = open_page(serve(healthy_status()), java_script_enabled=False)
    wait_for_text(page, "pre", "pool <physics>")

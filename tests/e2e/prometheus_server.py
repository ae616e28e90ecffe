"""A real Prometheus on a host of the lab, with the rules that we ship."""

import http.client
import json
import shutil
import subprocess
import sys
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.e2e.host import Host, socket_to
from tests.support import needs

RULES = Path(__file__).parents[2] / "deploy" / "prometheus"
# `make test-all` unpacks Prometheus here.
UNPACKED = Path(sys.executable).parents[1] / "debian" / "usr" / "bin"
PORT = 9090
# The labels of our metrics that the rules or the dashboard use.
OUR_LABELS = ("name", "member", "severity", "effect", "command", "peer", "to", "cause", "hook")
OUR_LABELS += ("holder", "because", "direction")


def program(name: str) -> str:
    found = shutil.which(name, path=f"{UNPACKED}:/usr/bin:/usr/local/bin")
    needs.Need(f"{name}, which `make test-all` unpacks", lambda: found).require()
    return found


class Prometheus:
    def __init__(self, host: Host) -> None:
        self._host = host

    def ask(self, path: str, **query: str) -> Any:
        with socket_to(self._host, "127.0.0.1", PORT) as link:
            connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=5)
            connection.sock = link
            connection.request("GET", f"/api/v1/{path}?{urllib.parse.urlencode(query)}")
            answer = connection.getresponse()
            if answer.status != http.HTTPStatus.OK:
                raise OSError(f"it answers {answer.status}")  # Prometheus is still starting.
            return json.loads(answer.read())["data"]

    def value(self, expression: str) -> float | None:
        try:
            found = self.ask("query", query=expression)["result"]
        except OSError:
            return None
        return float(found[0]["value"][1]) if found else None

    def labels(self, label: str, expression: str) -> set[str]:
        return {one["metric"][label] for one in self.ask("query", query=expression)["result"]}

    def firing(self) -> set[str]:
        alerts = self.ask("alerts")["alerts"]
        return {a["labels"]["alertname"] for a in alerts if a["state"] == "firing"}

    def fired(self) -> set[str]:
        """Return the alerts that have fired, except the one that a busy test machine causes."""
        query = 'last_over_time(ALERTS{alertstate="firing"}[1h])'
        found = self.ask("query", query=query)["result"]
        return {one["metric"]["alertname"] for one in found} - {"HadelectLoopStalled"}

    def description(self, name: str) -> str:
        alerts = self.ask("alerts")["alerts"]
        return next(a for a in alerts if a["labels"]["alertname"] == name)["annotations"][
            "description"
        ]


@contextmanager
def prometheus(  # noqa: PLR0913 - Each one varies the configuration.
    home: Path,
    host: Host,
    targets: list[Host],
    *,
    hurried: bool = True,
    ports=(9460,),
    like_a_site: bool = False,
) -> Iterator[Prometheus]:
    """Scrape `targets` from `host`. `hurried` shortens the interval and the alerts' delays.

    `like_a_site` gives each target all of our labels, and scrapes it again under a second name.
    """
    home.mkdir()
    rules = (RULES / "hadelect.rules.yml").read_text()
    if hurried:
        rules = rules.replace("for: 1m", "for: 1s").replace("for: 15s", "for: 1s")
    (home / "rules.yml").write_text(rules)
    every = "500ms" if hurried else "3s"
    addresses = [f"{target.address}:{port}" for target in targets for port in ports]
    labels = dict.fromkeys(OUR_LABELS if like_a_site else (), "of the site")
    again = [
        {"targets": [one], "labels": labels | {"instance": f"again-{one}"}} for one in addresses
    ]
    groups = [{"targets": addresses, "labels": labels}, *again * like_a_site]
    (home / "prometheus.yml").write_text(
        f"global: {{scrape_interval: {every}, evaluation_interval: {every}}}\n"
        f"rule_files: [{home}/rules.yml]\n"
        f"scrape_configs: [{{job_name: pool, static_configs: {json.dumps(groups)}}}]\n"
    )
    command = [*host.inside(), program("prometheus"), f"--config.file={home}/prometheus.yml"]
    command += [f"--storage.tsdb.path={home}/data", f"--web.listen-address=127.0.0.1:{PORT}"]
    with (home / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as running:
        try:
            yield Prometheus(host)
        finally:
            running.terminate()

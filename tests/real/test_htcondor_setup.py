"""An administrator does only what hadelect prints, from the set-up to the removal.

The site has its own settings in condor_config.local, which HTCondor reads after config.d.
"""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.real import get_htcondor, manual
from tests.real.get_htcondor import CONFIG, INIT, SCHEDD, Schedd, as_user, submit
from tests.real.machines import Machine, Site, on_all
from tests.real.watch import LOOK_SECONDS, Schedulers, repeated

LOCAL = "/etc/condor/condor_config.local"
EVERYWHERE = "COLLECTOR_HOST = 10.0.0.1\nSCHEDD.SCHEDD_INTERVAL = 200\n"
PROGRAM = "/usr/local/sbin/queued"
UNIT = f"[Service]\nExecStart={PROGRAM}old\n[Install]\nWantedBy=multi-user.target\n"
# The recipe of earlier releases, in which condor_master runs the negotiator for hadelect.
BY_THE_MASTER = """
HAD_SCHEDULER =
NEGOTIATOR =
NEGOTIATOR_ARGS =
NEGOTIATOR_START  = /usr/sbin/condor_on -daemon negotiator
NEGOTIATOR_STOP   = /usr/sbin/condor_off -daemon negotiator
NEGOTIATOR_STATUS = /bin/sh -c 'pgrep -x condor_negotiat >/dev/null || exit 3'
NEGOTIATOR_KILL   = /bin/sh -c 'condor_off -fast -daemon negotiator; pkill -9 -x condor_negotiat; true'
HAD_LEASE_DURATION = 10
HAD_LEASE_MARGIN   = 4
"""  # noqa: E501 - A line of hadelect.conf.


@pytest.fixture(scope="module")
def site(root: Path, package: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("setup"), root, get_htcondor.NAMES)
    first, second, login = site.machines
    with site.running():
        first.write(LOCAL, f"{EVERYWHERE}DAEMON_LIST = MASTER, COLLECTOR, NEGOTIATOR\n")
        login.write(LOCAL, EVERYWHERE)
        get_htcondor.start(site.machines)
        on_all(site.machines, "systemctl disable --now nftables")
        manual.install(site.machines, package)
        first.sh("tar cf /shared/etc.tar /etc/condor")
        second.sh("rm -r /etc/condor; tar xf /shared/etc.tar -C /")
        yield site


def init(site: Site, command: str) -> dict[Machine, list[dict]]:
    """Return the steps that each machine prints."""
    first, *others = site.machines
    printed = {first: first.sh(f"{command} --format json")}
    for machine in others:
        first.sh(f"mv $(find /etc/hadelect -name '{machine}*.json') /shared/carried")
        printed[machine] = machine.sh("hadelect init --from /shared/carried --format json")
    steps = {machine: json.loads(text)["steps"] for machine, text in printed.items()}
    for machine, some in steps.items():
        print(machine, json.dumps(some, indent=1))
    return steps


def write_settings(machine: Machine, steps: list[dict]) -> None:
    for step in steps:
        if place := re.search(
            r"write this (?:at the end of ([^\s:]*\w)|into a file)", step["text"]
        ):
            file = place[1] or f"{CONFIG}/50-collectors.config"
            assert (
                machine.try_sh(f"cat >> {file}", "\n".join([*step["commands"], ""])).returncode == 0
            )


def commands(steps: list[dict], word: str) -> list[str]:
    return [command for step in steps for command in step["commands"] if word in command]


def activate_as_printed(site: Site, steps: dict[Machine, list[dict]]) -> None:
    first, *others = site.machines
    on_others, on_first = commands(steps[first], " activate")
    for machine in others:
        assert "warning" not in machine.sh(on_others)
    print(first.sh(on_first))
    first.sh(f"{commands(steps[first], ' drill')[0]} --yes")


def recover(site: Site) -> None:
    """Type what `status` advises for the collectors, until all is well."""
    advice = "hadelect status | grep -oP '`\\K(hadelect retry|condor_status|xargs) [^`]*' | sh"
    for head in site.machines[:2]:
        head.wait_for(f"hadelect status || {{ {advice}; sleep 3; false; }}", 180)


def assert_new_job_runs(site: Site, name: str) -> None:
    login = site.machines[2]
    login.sh(as_user("bob", submit(name, f"touch /shared/{name}", is_held=False)))
    login.wait_for(f"test -e /shared/{name}")


def negotiators(machines: Sequence[Machine]) -> list[Machine]:
    return [machine for machine in machines if machine.pids_of("condor_negotiator")]


def test_a_schedd_starts_no_disabled_condor_service(site: Site) -> None:
    """The second head node has a copy of the first one's files, so it would run a negotiator."""
    first, second, login = site.machines
    options = "--members cm1,cm2 --witness login --address 10.0.0.101/24"
    hadelect = "hadelect --pool-name early"
    activate_as_printed(site, init(site, f"{hadelect} init --scheduler schedd {options}"))
    second.reboot()
    first.wait_for(f"{hadelect} status")
    first.sh(f"{hadelect} handover")
    second.wait_for(f"pgrep -x condor_schedd && {hadelect} status")
    assert not second.pids_of("condor_master")
    assert negotiators(site.machines) == [first]
    for machine in (second, first, login):
        machine.sh(f"{hadelect} deactivate")
    remove = "/etc/hadelect/pools/early /var/lib/hadelect-pools/early /var/lib/condor/{,.}ha-spool*"
    remove += (
        f" /etc/systemd/system/hadelect-had@early.service.d {CONFIG}/60-hadelect-schedd.config"
    )
    on_all(site.machines, f"rm -rf {remove}")


def test_the_settings_that_init_prints_override_the_sites_own(site: Site) -> None:
    first, second, login = site.machines
    steps = init(site, INIT)
    assert LOCAL in first.sh("hadelect activate --dry-run", code=1)
    schedulers = Schedulers([first, second], "condor_negotiator")
    with repeated(schedulers.look, LOOK_SECONDS * 5):
        for machine in site.machines:
            write_settings(machine, steps[machine])
            asked = "condor_config_val -subsystem SCHEDD COLLECTOR_HOST SCHEDD_INTERVAL"
            assert machine.sh(asked) == f"10.0.0.1, {second.full_name}\n30\n"
        (start,) = [step for step in steps[second] if commands([step], "systemctl")]
        assert "NEGOTIATOR" not in second.sh("\n".join(start["commands"]))
        login.sh("\n".join(commands(steps[login], "condor_")))
        for machine in (login, second, first):
            printed = machine.sh("hadelect activate")
            print(printed)
            assert "grep" not in printed
    schedulers.assert_no_overlap()
    recover(site)
    assert_new_job_runs(site, "activated")


def test_the_advice_after_condor_off_helps(site: Site) -> None:
    first = site.machines[0]
    first.wait_for("condor_status -master -af Name | wc -l | grep -x 3")
    first.sh("condor_off -all")
    first.wait_for("hadelect status | grep 'run `condor_on` on each machine'")
    print(first.sh("hadelect status", code=None))
    for machine in site.machines:
        machine.wait_for("! pgrep -x 'condor_(collecto|startd|schedd).?'")
    on_all(site.machines, "condor_on")
    recover(site)
    assert_new_job_runs(site, "on-again")


def test_a_cut_over_ends_the_drain_of_only_its_own_head_node(site: Site) -> None:
    first, second, login = site.machines
    first.sh(f"hadelect drain {second.full_name} --force")
    first.wait_for(f"hadelect leader | grep {first}")
    first.wait_for("hadelect status | grep 'NEGOTIATOR running'")
    first.sh(f"hadelect drain {first.full_name} --force")
    first.wait_for("! pgrep -x condor_negotiat")
    for machine in site.machines:
        print(machine.sh("hadelect deactivate"))
    assert negotiators(site.machines) == [first]
    on_all([second, login], "hadelect activate")
    assert "end the drain of cm1" in first.sh("hadelect activate --here")
    first.sh(re.findall("`(hadelect undrain [^`]*)`", first.sh("hadelect status", code=1))[0])
    recover(site)
    assert_new_job_runs(site, "undrained")


def test_hadelect_takes_the_negotiator_over_from_condor_master(site: Site) -> None:
    first, second, login = site.machines
    conf, listed = "/etc/hadelect/hadelect.conf", f"{CONFIG}/99-hadelect.config"
    for machine in (second, first, login):
        machine.sh("systemctl stop hadelect-had")
        assert machine.try_sh(f"cat >> {conf}", BY_THE_MASTER).returncode == 0
    for head in (first, second):
        head.sh(f"mv {listed} /root/; condor_reconfig")
        head.wait_for("pgrep -x condor_negotiat")
        head.sh("condor_off -daemon negotiator")
        head.wait_for("! pgrep -x condor_negotiat")
    on_all(site.machines, "systemctl start hadelect-had")
    first.wait_for("hadelect status | grep 'NEGOTIATOR running'")
    assert_new_job_runs(site, "by-the-master")
    # condor_master has run a negotiator on both head nodes, so hadelect may have saved copies.
    forget = "hadelect status | grep -oP '`\\Khadelect state forget [^`]*' | sh"
    for head in (first, second):
        head.sh(forget, code=None)
    manual.wait_for_status_ok(first)

    (leader,) = negotiators(site.machines)
    ours = manual.documented("external.md", f"{manual.DEPLOY}/htcondor/99-hadelect.config")
    lines = (
        "NEGOTIATOR = /usr/sbin/condor_negotiator\nNEGOTIATOR_ARGS = -f\nHAD_SCHEDULER = htcondor"
    )
    for member in sorted((login, first, second), key=lambda member: member is leader):
        member.sh("systemctl stop hadelect-had")
        member.sh(f"sed -i -E '/^NEGOTIATOR_(START|STOP|STATUS|KILL)/d' {conf}")
        if member is not login:
            member.sh(f"sed -i 's/, NEGOTIATOR//' {LOCAL}")
            member.sh(
                f"grep -E '^(COLLECTOR_ALLOW|VALID_SPOOL)' {ours} >> {LOCAL}; condor_reconfig"
            )
        member.sh(f"echo '{lines}' >> {conf}; hadelect check config")
        member.sh("systemctl daemon-reload; systemctl try-restart hadelect-replication")
        member.sh("systemctl start hadelect-had")
        manual.wait_for_status_ok(member)
    assert len(negotiators(site.machines)) == 1
    assert_new_job_runs(site, "changed-over")


def test_htcondors_own_failover_is_ended_as_printed(site: Site) -> None:
    (leader,) = negotiators(site.machines)
    others = [machine for machine in site.machines if machine is not leader]
    for machine in (leader, *others):
        machine.sh("hadelect deactivate")
    own = "MASTER_HA_LIST = NEGOTIATOR\nHA_LOCK_URL = file:/shared\nHA_POLL_PERIOD = 2"
    leader.sh(f"rm {CONFIG}/99-hadelect.config; echo '{own}' >> {LOCAL}; systemctl restart condor")
    leader.wait_for("pgrep -x condor_negotiat")
    on_all(others, "hadelect activate")
    refusal = leader.sh("hadelect activate --here", code=1)
    assert f"at the end of {LOCAL}" in refusal
    leader.sh(f"echo '{refusal.splitlines()[-1].strip()}' >> {LOCAL}")
    print(leader.sh("hadelect activate --here"))
    recover(site)
    assert_new_job_runs(site, "without-lock")


def test_a_schedd_is_set_up_and_removed(site: Site) -> None:
    first, second, login = site.machines
    options = "--members cm1,cm2 --witness login --address 10.0.0.100/24"
    steps, schedd = init(site, f"{SCHEDD} init --scheduler schedd {options}"), Schedd(site)
    activate_as_printed(site, steps)
    on_all(site.machines, commands(steps[first], "printf")[0])
    schedd.give_access()
    login.sh(schedd.submission("queued", "touch /shared/queued", is_held=False))
    login.wait_for("test -e /shared/queued")
    on_all([first, second], "condor_off")
    first.wait_for(f"{SCHEDD} status | grep 'run `condor_on` on each machine'", 180)
    on_all([first, second], "condor_on")
    recover(site)
    first.wait_for(f"{SCHEDD} status", 180)

    listing = manual.documented("uninstall.md", "condor_q -name ha-schedd@ -allusers")
    first.wait_for(f"{listing} | grep 'Total for query: 0 jobs'")
    for machine in (first, second, login):
        print(machine.sh(manual.documented("uninstall.md", f"{SCHEDD} deactivate")))
    units = "hadelect-monitor@queue.timer hadelect-had@queue hadelect-replication@queue"
    files = "/etc/hadelect/pools/queue /var/lib/hadelect-pools/queue"
    remove = f"systemctl disable --now {units}\nrm -rf {files}"
    remove += " /etc/systemd/system/hadelect-had@queue.service.d"
    on_all(site.machines, manual.documented("uninstall.md", remove).replace("queue", "schedd"))
    on_all([first, second], "rm -r /var/lib/condor/.ha-spool.hadelect")
    on_all(site.machines, f"rm -f /etc/condor/ha-schedd.ad {CONFIG}/60-hadelect-schedd.config")
    assert not any(head.pids_of("condor_schedd") for head in (first, second))
    left = "find /etc /var/lib -name '*schedd*' ! -path '*/dpkg/*' ! -path '*/ha-spool/*'"
    assert on_all(site.machines, left) == [""] * 3
    first.sh("test -s /var/lib/condor/ha-spool/history; ! ip address | grep 10.0.0.100")
    assert_new_job_runs(site, "removed")


@pytest.mark.parametrize("name", ["new", "old"])
def test_the_printed_steps_set_up_a_program_of_the_site(site: Site, name: str) -> None:
    """The program "old" already runs, under a unit that only the first head node has."""
    first = site.machines[0]
    for machine in site.machines:
        machine.write(PROGRAM + name, "#!/bin/sh\nwhile :; do sleep 1; done\n")
        machine.sh(f"chmod +x {PROGRAM}{name}")
    if name == "old":
        first.write("/etc/systemd/system/queued.service", UNIT)
        first.sh("systemctl enable --now queued")
    hadelect = f"hadelect --pool-name {name}"
    options = f"--scheduler {PROGRAM}{name} --members cm1,cm2 --witness login"
    activate_as_printed(site, init(site, f"{hadelect} init {options}"))
    first.wait_for(f"{hadelect} status")
    first.sh("systemctl is-enabled queued", code=1 if name == "old" else None)
    for machine in site.machines:
        machine.sh(
            f"{hadelect} deactivate" + " --unit queued" * (name == "old" and machine is first)
        )


def test_htcondor_runs_jobs_after_hadelect_is_purged(site: Site) -> None:
    (leader,) = negotiators(site.machines)
    for machine in sorted(site.machines, key=lambda machine: machine is not leader):
        print(machine.sh("hadelect deactivate"))
    for printed, machine in zip(
        on_all(site.machines, "apt-get purge -y hadelect"), site.machines, strict=True
    ):
        print(printed)
        machine.sh("\n".join(re.findall("^    (rm .*)", printed, re.MULTILINE)))
        left = machine.sh("find /etc /var/spool /usr/local -name '*hadelect*'").split()
        assert set(left) <= {f"{CONFIG}/99-hadelect.config"}
    assert negotiators(site.machines) == [leader]
    assert_new_job_runs(site, "purged")

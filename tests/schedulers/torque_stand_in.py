"""Imitates TORQUE 6.1.3 as far as it was seen to behave. Its file's name says which program it is.

The programs lie in `bin` of TORQUE's home, and meet at Unix sockets in that home.

- Every client asks trqauthd first, which refuses one whose own pid is not the one that it sees.
  Without trqauthd a client exits with 223.
- trqauthd keeps the server_name that it has read first. A refused qsub exits with 111.
- pbs_server listens only after its recovery, which lasts while the file `recovering` exists.
- After SIGTERM it is "Terminating": qsub exits with 214, and `qstat -B` with 0. It lives on while
  the file `running` exists. qterm ends it with exit code 0, after a last save.
- Each qsub saves serverdb, then N.SC, then N.JB by way of N.JC. A start reads no N.JC.
- While the file `deadlock` exists, `qstat -B` works, and `qstat` for a job hangs.
- The file `nodes` has what `pbsnodes -l all` prints. The nodes in the file `refusing` do not know
  this head node, and reset the connection of `momctl`.
- The file `settings` has further lines of `qstat -B -f`. The file `ordered` has those for qmgr.
"""

import contextlib
import os
import re
import signal
import socket
import struct
import sys
import time
from pathlib import Path

HOME = Path(sys.argv[0]).parent.parent
STATE = HOME / "server_priv"
SERVERDB = """\
<server_db>
<numjobs>0</numjobs>
<numque>1</numque>
<nextjobid>{0}</nextjobid>
<savetime>1798532400</savetime>
<attributes>
<next_job_number>{0}</next_job_number>
</attributes>
</server_db>"""
JOB = """\
<?xml version="1.0"?>
<job>
  <jobid>{0}.head1</jobid>
  <attributes>
    <Job_Owner flags="1">alice@login</Job_Owner>
    <init_work_dir flags="1">/home/alice/a &amp; b</init_work_dir>
  </attributes>
</job>
"""


def listener(name):
    server = socket.socket(socket.AF_UNIX)
    Path(f"{name}.socket").unlink(missing_ok=True)
    server.bind(f"{name}.socket")
    server.listen()
    return server


def ask(name, question):
    with socket.socket(socket.AF_UNIX) as peer:
        peer.connect(f"{name}.socket")
        peer.send(question.encode())
        return peer.recv(4096).decode()


def fail(code, text):
    print(text, file=sys.stderr)
    sys.exit(code)


def trqauthd():
    servers, server = (HOME / "server_name").read_text().strip(), listener("trqauthd")
    print("up", flush=True)
    while True:
        with server.accept()[0] as client:
            seen = struct.unpack("3i", client.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
            client.send(servers.encode() if int(client.recv(99)) == seen[0] else b"!")


def pbs_sched():
    print("up", flush=True)
    signal.pause()


def save(next_id):
    (STATE / "serverdb.tm").write_text(SERVERDB.format(next_id))
    (STATE / "serverdb.tm").rename(STATE / "serverdb")


def queue_job(number):
    job, copy, script = (STATE / f"jobs/{number}.head1.{end}" for end in ("JB", "JC", "SC"))
    script.write_text("true\n")
    copy.write_text(JOB.format(number))
    job.hardlink_to(copy)
    copy.unlink()
    return f"{number}.head1"


def pbs_server():
    signals = []
    signal.signal(signal.SIGTERM, lambda *_: signals.append(signal.SIGTERM))
    print("up", flush=True)
    while (HOME / "recovering").exists():
        time.sleep(0.02)
    signals.clear()
    next_id = int(re.findall(r"<nextjobid>(\d+)", (STATE / "serverdb").read_text())[0])
    server = listener("pbs_server")
    server.settimeout(0.05)
    while not signals or (HOME / "running").exists():
        with contextlib.suppress(TimeoutError, ConnectionError), server.accept()[0] as client:
            question = client.recv(99).decode()
            if question == "qterm":
                save(next_id)
                client.send(b"0")
                return
            if question == "qsub" and not signals:
                save(next_id := next_id + 1)
                client.send(queue_job(next_id - 1).encode())
            else:
                client.send(b"Terminating" if signals else b"Active")
    save(next_id)


def momctl():
    if sys.argv[-1] in (HOME / "refusing").read_text().split():
        fail(1, "ERROR:    query[0] 'version' failed (errno=104 - Connection reset by peer : 0)")


def client(name):
    if "--version" in sys.argv:
        fail(0, "Version: 6.1.3")
    try:
        servers = ask("trqauthd", str(os.getpid()))
    except OSError:
        fail(223, f"{name}: cannot connect to server (errno=15137) could not connect to trqauthd")
    if servers == "!":
        fail(2, f"{name}: could not connect to server (15008) trqauthd unable to authenticate.")
    try:
        if "localhost" not in " ".join([*sys.argv, servers]):
            raise ConnectionRefusedError
        answer = ask("pbs_server", name)
    except OSError:
        refused = f"{name}: cannot connect to server {servers} (errno=111) Connection refused"
        if name == "qstat":
            fail(145, f"{refused}\nqstat: Error (-111 - Unknown error -111) ")
        fail(111, refused)
    if name == "qsub" and answer == "Terminating":
        fail(214, "qsub: submit error (Request not allowed: Server shutting down)")
    elif name == "qstat" and "-B" not in sys.argv:
        while (HOME / "deadlock").exists():
            time.sleep(0.02)
        fail(153, "qstat: Unknown Job Id Error 0.head1")
    elif name == "qstat":
        print(f"Server: head1\n    server_state = {answer}\n    pbs_version = 6.1.3")
        print((HOME / "settings").read_text())
        print(f"    managers = root@head1,\n\t{(HOME / 'managers').read_text()}")
    elif name == "qmgr":
        with (HOME / "ordered").open("a") as ordered:
            ordered.write(f"{sys.argv[2]}\n")
    else:
        print((HOME / "nodes").read_text() if name == "pbsnodes" else answer)


if __name__ == "__main__":
    os.chdir(HOME)  # The path of a socket must be short.
    called = Path(sys.argv[0]).name
    programs = {one.__name__: one for one in (trqauthd, pbs_sched, pbs_server, momctl)}
    programs[called]() if called in programs else client(called)

"""Sends an announcement by mail, or through the administrator's own command."""

import os
import re
import subprocess
import tempfile
from dataclasses import dataclass
from email.message import EmailMessage
from email.policy import SMTP

from hadelect.config.model import MonitorSpec
from hadelect.system.commands import run_command
from hadelect.system.old_output import without_output
from hadelect.system.text import printable

# Text from members, operators and programs cannot add a header to a mail. A command receives such
# text through standard input and the environment, never through a shell.

SEND_SECONDS = 60.0  # sendmail or HAD_MONITOR_COMMAND may take this long.
LONGEST_SUBJECT = 150
LONGEST_LINE = 900  # SMTP allows lines of 998 bytes.
# Python's parser of addresses raises these by accident, for texts such as "a@[".
PARSER_ERRORS = (AttributeError, IndexError, NameError, RecursionError, TypeError, ValueError)


class NotSent(Exception):
    """An announcement could not be sent."""


@dataclass(frozen=True, slots=True)
class Announcement:
    """A message about failures, for a mail or for HAD_MONITOR_COMMAND."""

    pool: str
    status: str  # "ok", "warning" or "critical".
    subject: str
    lines: tuple[str, ...]

    @property
    def text(self) -> str:
        return "".join(f"{printable(without_output(line))}\n" for line in self.lines)


def announce(spec: MonitorSpec, announcement: Announcement) -> None:
    """Pass the announcement to HAD_MONITOR_COMMAND if set, or else mail it. Raises NotSent."""
    if spec.command:
        environment = {
            "HADELECT_MONITOR_POOL": printable(announcement.pool),
            "HADELECT_MONITOR_STATUS": announcement.status,
            "HADELECT_MONITOR_SUBJECT": printable(without_output(announcement.subject)),
        }
        _send("HAD_MONITOR_COMMAND", spec.command, announcement.text.encode(), environment)
    else:
        _send(
            "HAD_MONITOR_SENDMAIL", (str(spec.sendmail), "-i", "-t"), mail(spec, announcement), {}
        )


def mail(spec: MonitorSpec, announcement: Announcement) -> bytes:
    """Return the mail with headers. Raises NotSent if HAD_MONITOR_MAIL_TO has no valid address."""
    # Each failure must stay on one line, for programs that read the mail. So the limit is high: if
    # a line exceeds it, Python encodes the body, which breaks the long lines.
    message = EmailMessage(policy=SMTP.clone(linesep="\n", max_line_length=LONGEST_LINE))
    pool = "" if announcement.pool == "hadelect" else f" {announcement.pool}"
    # "=?" is broken up, because Python would decode =?utf-8?q?=0A?= in the subject to a newline,
    # which would begin another header.
    subject = printable(f"[hadelect{pool}] {announcement.subject}")
    subject = without_output(subject).replace("=?", "= ?")
    message["Subject"] = shortened(subject, LONGEST_SUBJECT)
    _set_recipients(message, spec.mail_to)
    message["Auto-Submitted"] = "auto-generated"  # Prevents automatic replies.
    message.set_content(announcement.text)
    return message.as_bytes()


def _set_recipients(message: EmailMessage, mail_to: str) -> None:
    """Raises NotSent. For a bad address, Python either raises an error or guesses."""
    refusal = NotSent(
        f"HAD_MONITOR_MAIL_TO = {mail_to}: that is not a list of mail addresses;"
        " write it like root, ops@example.org"
    )
    try:
        message["To"] = mail_to
    except PARSER_ERRORS as error:
        raise refusal from error
    has_user = any(address.username for address in message["To"].addresses)
    # A mail server accepts some addresses that Python cannot read, such as one with a final dot.
    if not (has_user or re.search(r"\w@\w", mail_to)) or re.search(r"@\[[^]]*$", mail_to):
        raise refusal


def shortened(text: str, longest: int) -> str:
    return text if len(text) <= longest else f"{text[: longest - 1]}…"


def _send(
    variable: str, command: tuple[str, ...], text: bytes, environment: dict[str, str]
) -> None:
    """Run `command` with `text` as its input. Raises NotSent with a text that names `variable`."""
    # The output goes to a file, because a process that the command leaves behind would be killed
    # when it wrote to a closed pipe.
    with tempfile.TemporaryFile() as output:
        try:
            done = run_command(
                command,
                SEND_SECONDS,
                text,
                stdout=output,
                stderr=output,
                env=os.environ | environment,
            )
        except subprocess.TimeoutExpired:
            raise NotSent(f"{variable}: {command[0]} took longer than {SEND_SECONDS:g} s") from None
        except OSError as error:
            hint = (
                "; install a mail server, or set HAD_MONITOR_COMMAND" if environment == {} else ""
            )
            raise NotSent(f"{variable}: {command[0]}: {error.strerror}{hint}") from error
        if done.returncode:
            output.seek(0)
            words = output.read(2000).decode(errors="replace").split()
            why = f": {' '.join(words)}" if words else ""
            raise NotSent(f"{variable}: {command[0]} exited with {done.returncode}{why}")

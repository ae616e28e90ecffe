"""The Unix account under which the supervisor runs a program."""

from hadelect.supervisor.packets import Body, JunkError, entries, number, text


class User:
    """The account of the scheduler or of its probe.

    The daemon looks up the account and sends the result, because a name service may hang and the
    supervisor must not.
    """

    __slots__ = ("gid", "groups", "home", "name", "uid")

    def __init__(self, body: Body) -> None:
        self.name = text(body, "name")
        self.home = text(body, "home")
        self.uid = number(body, "uid")
        self.gid = number(body, "gid")
        self.groups = [entry for entry in entries(body, "groups") if type(entry) is int]
        if not 0 <= max(self.uid, self.gid, *self.groups, 0) < 2**32 - 1:
            raise JunkError("user: no such number of a user or group")

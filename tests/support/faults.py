"""Makes faults for tests in which only the text matters."""

from hadelect.core.reported_fault import ReportedFault


def some_fault(text: str) -> ReportedFault:
    """Return a fault whose name no code treats specially, as a later release may report it."""
    return ReportedFault("of_a_later_release", text)

"""Makes faults for tests in which only the text matters."""

from hadelect.core.reported_fault import ReportedFault


def unnamed_fault(text: str) -> ReportedFault:
    """Return a fault without a name, as a release before 0.5.0 reports it."""
    return ReportedFault("", text)

"""docs/reference/messages.md, from the texts of `hadelect help`."""

import re

from hadelect.reports.faults.explanations import source

HEAD = """\
# The faults that `status` names

`hadelect status` shows the name of each fault in brackets, and `hadelect help NAME` prints
the text from this page. The names are stable.
They are also in the JSON of `status`, and in the metric `hadelect_fault`.

Type the commands as root. If a step names no machine, use any member.
In the examples, cm1 and cm2 are the head nodes.

<!-- `make docs` generates this page from hadelect/reports/faults/explanations.md. -->

"""


def page() -> str:
    return HEAD + re.sub(r"^#", "##", source(), flags=re.MULTILINE)

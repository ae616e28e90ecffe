"""`make docs`: writes the generated pages. tests/docs checks that they are current."""

from pathlib import Path

from scripts.pages import commands, measurements, messages, metrics, variables
from tests.bench import kept

DOCS = Path(__file__).parents[2] / "docs"

(DOCS / "reference/commands.md").write_text(commands.page())
(DOCS / "reference/messages.md").write_text(messages.page())
(DOCS / "reference/metrics.md").write_text(metrics.page())
(DOCS / "reference/variables.md").write_text(variables.page())
for page in (DOCS.parent / name for name in measurements.PAGES):
    page.write_text(measurements.filled(page.read_text(), kept.read()))

"""The web page (web_page.html): one file with its style and script, which asks /status.json.

Law: the browser runs the style and script of that file and nothing else, whatever text of users is
     in the page. The policy names both by their digests.
"""

import base64
import hashlib
import html
import re
from pathlib import Path

TEMPLATE = Path(__file__).with_suffix(".html").read_text(encoding="utf-8")
TEXT = "{{text}}"  # For browsers without scripts, the status in plain text.


def _digest(tag: str) -> str:
    found = re.search(f"<{tag}>(.*?)</{tag}>", TEMPLATE, re.DOTALL)
    assert found is not None
    digest = base64.b64encode(hashlib.sha256(found[1].encode()).digest()).decode()
    return f"{tag}-src 'sha256-{digest}'"


POLICY = "; ".join(
    (
        "default-src 'none'",
        _digest("style"),
        _digest("script"),
        "connect-src 'self'",
        "img-src data:",
        "base-uri 'none'",
        "form-action 'none'",
    )
)


def page(text: str) -> str:
    return TEMPLATE.replace(TEXT, html.escape(text))


def is_wanted(accept: str) -> bool:
    """Whether the header Accept asks for HTML at least as much as for plain text."""
    wanted = {"text/html": 0.0, "text/plain": 0.0}
    for item in accept.split(","):
        kind, *options = (part.strip().lower() for part in item.split(";"))
        weight = next((part[2:] for part in options if part.startswith("q=")), "1")
        if kind in wanted:
            wanted[kind] = float(weight) if re.fullmatch(r"[01](\.\d*)?", weight) else 0.0
    return 0 < wanted["text/html"] >= wanted["text/plain"]

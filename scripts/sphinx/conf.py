"""Sphinx's settings for `make html`.

The pages are plain Markdown, because people also read them on GitHub and in the packages. So they
get Sphinx's directives only while Sphinx reads them.
"""

import re

from sphinx.application import Sphinx

from hadelect.build import RELEASE

project = "hadelect"
release = RELEASE
extensions = ["myst_parser"]

root_doc = "docs/index"
include_patterns = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "docs/**.md", "tests/**.md"]
exclude_patterns = [".*", "build", "dist"]  # Sphinx need not search them.

myst_heading_anchors = 6  # Links may name every heading, by the anchor that GitHub gives it.
smartquotes = False  # They would turn the two hyphens of an option into a dash.
highlight_language = "none"

html_theme = "furo"
html_title = f"{project} {release}"
html_extra_path = ["index.html"]
html_static_path = ["tables.css"]
html_css_files = ["tables.css"]
html_copy_source = False
html_show_copyright = False
html_use_index = False

LINKED_PAGE = re.compile(r"\]\(([^)#]+)\.md\)")


def sidebar(index: str) -> str:
    """Return one toctree for each section of the index, with the pages to which it links."""
    trees = []
    for section in index.split("\n## ")[1:]:
        caption = section.partition("\n")[0]
        pages = "\n".join(LINKED_PAGE.findall(section))
        trees.append(f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```\n")
    return "".join(trees)


def add_directives(app: Sphinx, page: str, source: list[str]) -> None:
    if page == root_doc:
        source[0] += sidebar(source[0])
    elif page.startswith("tests/"):
        # CONTRIBUTING.md links to these pages. The index does not, because the packages lack them.
        source[0] = "---\norphan: true\n---\n" + source[0]


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_directives)

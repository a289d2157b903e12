"""Builds the manual as a site that needs no network: `manual_site.py FOLDER`.

The pages link to files and folders of the repository, so each of those gets a page too.
docs/README.md is the navigation.
"""

import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from sphinx.cmd.build import build_main

ROOT: Final = Path(__file__).resolve().parents[2]
INDEX: Final = ROOT / "docs/README.md"
LINK: Final = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")
"""The path of a link within the repository."""
PICTURES: Final = {".svg", ".png"}
DOWNLOADS: Final = {".json"}
SETTINGS: Final = {
    "project": "lvskeeper",
    "extensions": ["myst_parser"],
    "myst_heading_anchors": 4,
    "highlight_language": "none",
    # It would turn --wait into a dash
    "smartquotes": False,
    # Only GitHub draws Mermaid, and its text is readable
    "suppress_warnings": ["misc.highlighting_failure"],
    "html_theme": "furo",
    "html_static_path": ["static"],
    "html_css_files": ["tables.css"],
    "html_title": "lvskeeper",
    "html_show_copyright": False,
    "html_show_sphinx": False,
    "html_copy_source": False,
}
TABLES: Final = """
table.docutils { font-size: 0.875em }
table.docutils td { vertical-align: top }
table.docutils code span.pre { white-space: normal; overflow-wrap: anywhere }
@media (max-width: 40em) { table.docutils { font-size: 0.75em } }
"""
"""Long names would make the tables wider than a phone."""
UNLISTED: Final = "---\norphan: true\n---\n"
"""The start of a page that is not in the navigation."""


def navigation(index: str) -> str:
    """Return Sphinx's tables of contents for the lists of *index*."""
    tables = []
    for section in index.split("\n## ")[1:]:
        entries = re.findall(r"(?m)^- \[(.*?)\]\((\S+)\.md\)", section)
        lines = [f"{title.replace('`', '')} <docs/{page}>" for title, page in entries]
        caption = section.partition("\n")[0]
        tables += ["```{toctree}", ":hidden:", f":caption: {caption}", *lines, "```"]
    return "\n".join(tables)


def listing(path: Path) -> str:
    """Return a page with the text of a file, or of each file in a folder."""
    page = f"---\norphan: true\nnosearch: true\n---\n# {path.relative_to(ROOT)}\n"
    for file in sorted(filter(Path.is_file, [path, *path.rglob("*")])):
        if file != path:
            page += f"\n## {file.relative_to(path)}\n"
        if file.suffix in DOWNLOADS:
            page += f"\n[Download](/{file.relative_to(ROOT)})\n"
        else:
            page += f"\n````\n{file.read_text()}````\n"
    return page


def stage(folder: Path) -> None:
    """Write Sphinx's sources into *folder*."""

    def write(name: str, text: str) -> None:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)

    def place(page: Path, link: str) -> str:
        target = (page.parent / link).resolve()
        name = str(target.relative_to(ROOT))
        if target == INDEX:
            return "/index.md"
        if target.exists() and target.suffix not in {".md", *PICTURES, *DOWNLOADS}:
            write(name := f"{name}-listing.md", listing(target))
        return f"/{name}"

    for name in ("docs", "packaging/monitoring"):
        shutil.copytree(ROOT / name, folder / name, ignore=shutil.ignore_patterns("*.md"))
    for page in [*ROOT.glob("*.md"), ROOT / "tests/README.md", *ROOT.glob("docs/**/*.md")]:
        text = LINK.sub(lambda link, page=page: place(page, link[0]), page.read_text())
        if page == INDEX:
            write("index.md", f"{text}\n{navigation(INDEX.read_text())}\n")
        else:
            is_listed = page.is_relative_to(INDEX.parent)
            write(str(page.relative_to(ROOT)), text if is_listed else UNLISTED + text)
    write("static/tables.css", TABLES)
    write("conf.py", "".join(f"{name} = {value!r}\n" for name, value in SETTINGS.items()))


def main(site: str) -> int:
    """Build the site, and return the exit status; a broken link is a failure."""
    with tempfile.TemporaryDirectory() as work:
        stage(sources := Path(work, "sources"))
        options = ["--quiet", "--fail-on-warning", "--doctree-dir", f"{work}/trees"]
        return build_main([*options, str(sources), site])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

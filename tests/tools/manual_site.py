"""Builds the manual as a site that needs no network: `manual_site.py FOLDER`.

The pages link to files and folders of the repository, so each of those gets a page too.
docs/README.md is the home page, and its last section the navigation.
"""

import itertools
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Final

from sphinx.cmd.build import build_main

ROOT: Final = Path(__file__).resolve().parents[2]
INDEX: Final = ROOT / "docs/README.md"
ALL_PAGES: Final = "\n## All pages\n"
"""The section of the index that the site shows as its sidebar."""
STYLE: Final = Path(__file__).with_suffix(".css")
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
    "html_theme": "furo",
    "html_static_path": ["static"],
    "html_css_files": [STYLE.name],
    "html_title": "lvskeeper",
    "html_show_copyright": False,
    "html_show_sphinx": False,
    "html_copy_source": False,
}
PHONE_ROW: Final = 60
"""A table with more characters in a row is shown as cards on a phone."""
LONG_WORD: Final = 24
"""A word of code with more characters may wrap between its parts, as a path does."""
UNLISTED: Final = "---\norphan: true\n---\n"
"""The start of a page that is not in the navigation."""


def navigation(index: str) -> str:
    """Return Sphinx's tables of contents for the lists of *index*."""
    tables = []
    for section in index.split("\n### ")[1:]:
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
            home = text.partition(ALL_PAGES)[0]
            write("index.md", f"{home}\n{navigation(INDEX.read_text())}\n")
        else:
            is_listed = page.is_relative_to(INDEX.parent)
            write(str(page.relative_to(ROOT)), text if is_listed else UNLISTED + text)
    write(f"static/{STYLE.name}", STYLE.read_text())
    write("conf.py", "".join(f"{name} = {value!r}\n" for name, value in SETTINGS.items()))


def plain(html: str) -> str:
    """Return *html* without its tags."""
    return re.sub(r"<[^>]*>", "", html).strip()


def with_column_names(table: str) -> str:
    """Give each cell the name of its column, which the style shows where a row is a card."""
    names = [plain(head) for head in re.findall(r"(?s)<th\b.*?</th>", table)]
    columns = itertools.cycle(names)
    table = re.sub(r"<td\b", lambda _: f'<td data-column="{next(columns)}"', table)
    longest = max(len(plain(row)) for row in table.split("</tr>"))
    if longest > PHONE_ROW:
        return table.replace('<table class="', '<table class="cards ')
    return table


def with_keyword_anchors(section: str) -> str:
    """Make each keyword of a block's section a link to its own row, `#BLOCK.KEYWORD`."""
    heading = re.search(r"<h3>([^<]+)", section)
    if not heading:
        return section
    block = heading[1].replace(" ", "-")

    def anchored(row: re.Match[str]) -> str:
        name = f"{block}.{plain(row['usage']).split()[0]}"
        link = f'<a class="keyword" href="#{name}">{row["usage"]}</a>'
        return f'<tr id="{name}"{row["start"]}{link}'

    return re.sub(r"<tr(?P<start>[^>]*><td[^>]*><p>)(?P<usage><code.*?</code>)", anchored, section)


def with_breaks(word: re.Match[str]) -> str:
    """Let a long word of code wrap after a separator, but never within a name."""
    if len(word[1]) <= LONG_WORD:
        return word[0]
    parts = re.split(r"(?<=[|/,=.:{])(?=[\w\[])", word[1])
    return "<wbr>".join(f'<span class="pre">{part}</span>' for part in parts)


def finish(page: Path) -> None:
    """Add to a built page what Markdown cannot express."""
    html = page.read_text()
    html = re.sub(r"(?s)<table.*?</table>", lambda table: with_column_names(table[0]), html)
    if page.match("reference/configuration.html"):
        html = "<section".join(map(with_keyword_anchors, html.split("<section")))
    page.write_text(re.sub(r'<span class="pre">([^<]*)</span>', with_breaks, html))


def main(site: str) -> int:
    """Build the site, and return the exit status; a broken link is a failure."""
    with tempfile.TemporaryDirectory() as work:
        stage(sources := Path(work, "sources"))
        options = ["--quiet", "--fail-on-warning", "--doctree-dir", f"{work}/trees"]
        status = build_main([*options, str(sources), site])
    for page in Path(site).rglob("*.html"):
        finish(page)
    return status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

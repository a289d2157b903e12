"""The pages of the manual, whose files and commands the tests run."""

import re
import shlex
import sys

from support.daemon.console_sessions import differences, is_as_shown, steps_of
from support.paths import ROOT

DOCS = ROOT / "docs"
GENERATED = {"configuration.md", "diagnostics.md", "events.md", "metrics.md"}
COUNT = re.compile(r"(?<!\S)[1-9]\d*(?!\S)")


def page(name):
    """Return the text of a page, such as `start/pair`."""
    return (DOCS / f"{name}.md").read_text()


def written_pages(*folders):
    """Return the texts of the pages that no program writes, by name; by default of all folders."""
    return {
        str(file.relative_to(DOCS).with_suffix("")): file.read_text()
        for file in sorted(DOCS.rglob("*.md"))
        if file.name not in GENERATED and (not folders or file.parent.name in folders)
    }


def section(name, title):
    """Return the text below a heading of the second level."""
    return re.search(rf"(?ms)^## {title}\n(.*?)(?=^## |\Z)", page(name))[1]


def configurations(text):
    """Return the fenced blocks of *text* that are written in keepalived's language."""
    return re.findall(r"(?ms)^```\n(\w[^\n]* \{.*?)^```", text)


def assert_as_shown(name, run, *, counts_vary=False):
    """Compare each session of a page with the result of ``run(*words)``.

    With *counts_vary*, all whole numbers above 0 are alike.
    """

    def alike(lines):
        return [COUNT.sub("1", line) if counts_vary else line for line in lines]

    steps, wrong = steps_of(page(name)), []
    assert steps
    for step in steps:
        done = run(*shlex.split(step.command)[1:])
        printed = (done.stdout + done.stderr).splitlines()
        if not is_as_shown(alike(step.shown), alike(printed)):
            wrong.append(differences(step, printed))
    assert not wrong, "\n".join([name, *wrong])


def command_of(host, daemon):
    """Return a function that runs lvskeeper on *host*, for *daemon*."""
    program, folder = [sys.executable, "-m", "lvskeeper"], f"--run-dir={daemon.run_dir}"
    return lambda *words: host.run([*program, *words, folder], check=False)

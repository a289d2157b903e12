"""Files generated from the program's tables: ``python -m lvskeeper.cli.generated``.

They are kept in the repository, for packages and editors; a test compares them.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from lvskeeper.cli import toa
from lvskeeper.cli.commands import schema
from lvskeeper.cli.generate import completion, manual
from lvskeeper.cli.generate.arguments import Command, command_of
from lvskeeper.cli.main import build_parser
from lvskeeper.config.reference import keywords
from lvskeeper.daemon.snmp import reference as snmp_reference
from lvskeeper.doctor.linux_versions import with_table
from lvskeeper.observe.logs import events_reference
from lvskeeper.observe.metrics import reference as metrics_reference
from lvskeeper.observe.status.problem_reference import with_kinds

ROOT: Final = Path(__file__).parents[2]


def _read(name: str) -> str:
    return (ROOT / name).read_text()


def _root() -> Command:
    return command_of(build_parser())


FILES: Final[dict[str, Callable[[], str]]] = {
    "docs/reference/configuration.md": keywords.render,
    "docs/reference/events.md": events_reference.render,
    "docs/reference/kernels.md": lambda: with_table(_read("docs/reference/kernels.md")),
    "docs/troubleshooting.md": lambda: with_kinds(_read("docs/troubleshooting.md")),
    "docs/reference/metrics.md": lambda: metrics_reference.render() + snmp_reference.render(),
    "docs/lvskeeper.schema.json": schema.render,
    "packaging/man/lvskeeper.8": lambda: manual.command_page(_root()),
    "packaging/toa/lvskeeper-toa.8": lambda: manual.toa_page(command_of(toa.build_parser())),
    "packaging/man/lvskeeper.conf.5": lambda: manual.file_page(_read("conf/first.conf")),
    "packaging/completion/lvskeeper.bash": lambda: completion.bash(_root()),
    "packaging/completion/_lvskeeper": lambda: completion.zsh(_root()),
    "packaging/completion/lvskeeper.fish": lambda: completion.fish(_root()),
}
"""Path in the repository, and the function that returns its content."""


def write() -> None:
    """Write all files."""
    for name, make in FILES.items():
        path = ROOT / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(make())


if __name__ == "__main__":
    write()

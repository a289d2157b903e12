"""What a component needs of its director, for tests of one component alone."""

from pathlib import Path
from types import SimpleNamespace

from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.observe.logs.render import Emit


def director_for(emit: Emit, run_dir: Path | None = None) -> SimpleNamespace:
    return SimpleNamespace(emit=emit, run_dir=run_dir, spec=DirectorSpec(), is_open=lambda: False)

"""What a wheel gets besides the Python files: its version, the eBPF programs and the units."""

import subprocess
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class Additions(BuildHookInterface):
    """Runs for each `pip install` and `pip wheel`."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files; *version* is `standard` or `editable`."""
        self._folder = tempfile.TemporaryDirectory()
        if subprocess.run(["bash", "packaging/bpf.sh"], cwd=self.root, check=False).returncode:  # noqa: S607 - any bash
            self.app.display_warning("no eBPF programs: `lvskeeper check` refuses their keywords")
        if version == "standard":
            file = Path(self._folder.name, "VERSION")
            file.write_text(self.metadata.version, encoding="ascii")
            build_data["force_include"] |= {
                str(file): "lvskeeper/VERSION",
                "packaging/systemd": "lvskeeper/systemd",
            }

    def finalize(self, *_: object) -> None:
        """Remove the temporary files."""
        self._folder.cleanup()

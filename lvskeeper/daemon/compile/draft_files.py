"""The files of a configuration as they will be once a draft has replaced one of them."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final, final

from lvskeeper.config.diagnostics.source import Files
from lvskeeper.config.syntax.glob_braces import expand_braces
from lvskeeper.daemon.compile.service import Service
from lvskeeper.kernel.system.config_files import LocalFiles
from lvskeeper.kernel.system.weak_place import own_weakness


@final
class DraftFiles:
    """Like *files*, but *target* has the text, the owner and the mode of *draft*."""

    def __init__(self, files: Files, service: Service | None, draft: str, target: Path) -> None:
        self._files, self._service, self._draft = files, service, draft
        self._target: Final = target.resolve()
        self.is_read = False
        self.protection: Final = files.protection
        self.script_text: Final = files.script_text

    def elsewhere(self) -> DraftFiles:
        """Return the same files for another node, whose service is unknown."""
        return DraftFiles(LocalFiles(), None, self._draft, self._target)

    def _source(self, path: str) -> str:
        return self._draft if "\0" not in path and Path(path).resolve() == self._target else path

    def read_text(self, path: str) -> str:
        """Return the text of *path*. Raises ``OSError``."""
        if self._source(path) != self._draft:
            return self._files.read_text(path)
        self.is_read = True
        if (service := self._service) is not None:
            why = service.read_problem(str(self._target.parent))
            if not (why or service.can_read_moved(self._draft)):
                why = (
                    f"the service runs as {service.user}, who may not read the new file: give it "
                    f"the group {service.user} and the mode 0640"
                )
            if why:
                raise OSError(0, why, path)
        return LocalFiles().read_text(self._draft)

    def glob(self, pattern: str) -> Sequence[str]:
        """Return the files that *pattern* matches, also a target that is new."""
        found = self._files.glob(pattern)
        patterns = map(os.path.realpath, expand_braces(pattern))
        if not self._target.exists() and any(map(self._target.match, patterns)):
            return sorted([*found, str(self._target)])
        return found

    def weakness(self, path: str) -> tuple[str, str]:
        """Return how another user can change *path*, and a hint; raise ``OSError``."""
        if self._source(path) != self._draft:
            return self._files.weakness(path)
        why, hint = self._files.weakness(str(self._target.parent))
        return (why, hint) if why else own_weakness(self._draft, trusted=os.geteuid())

    def exposed(self, path: str) -> bool:
        """Return whether other users can read or write *path*."""
        return self._files.exposed(self._source(path))

    def check_include(self, path: str) -> None:
        """Raise ``OSError`` if *path* cannot be included."""
        self._files.check_include(self._source(path))

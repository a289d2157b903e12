"""An nft program whose runs wait for as long as the test wants."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import final

import pytest

_PROGRAM = """#!/bin/sh
# `read` fails where the gate is open: the file is not there.
while read -r word 2>/dev/null <{gate}; do
    case " $* " in *" $word "*) ;; *) break ;; esac
    : >{waiting}
    sleep 0.02
done
exec {nft} "$@"
"""


@final
class NftGate:
    """Runs of nft with a certain argument wait while the gate is closed; it is open at first."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._gate = folder / "gate"
        self._waiting = folder / "waiting"
        nft = shutil.which("nft", path=f"{os.environ['PATH']}:/usr/sbin")
        program = folder / "nft"
        program.write_text(_PROGRAM.format(gate=self._gate, waiting=self._waiting, nft=nft))
        program.chmod(0o755)

    @contextmanager
    def in_path(self) -> Iterator[None]:
        """Let those who look for nft meanwhile find this one."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("PATH", f"{self._folder}:{os.environ['PATH']}")
            yield

    def close(self, argument: str) -> None:
        """Let runs with *argument* wait from now on."""
        self._gate.write_text(f"{argument}\n")

    def open(self) -> None:
        """Let all runs go on."""
        self._gate.unlink()

    @property
    def has_waited(self) -> bool:
        """Whether a run has come to the closed gate."""
        return self._waiting.exists()

"""``python -m support.daemon.recording_imports FILE -m lvskeeper ...`` notes each import in FILE.

A line has the pid and the module. The processes that the daemon forks write there too.
"""

import os
import sys

from lvskeeper.cli.main import main


def run():
    log = sys.argv[1]

    def note(event, arguments):
        if event == "import":
            # Opened each time, because a new process closes the files that it does not know
            with open(log, "a") as file:  # noqa: PTH123 - pathlib imports lazily
                file.write(f"{os.getpid()} {arguments[0]}\n")

    sys.addaudithook(note)
    return main(sys.argv[4:])


if __name__ == "__main__":
    sys.exit(run())

"""The versions of Python and of the libraries, which the system's updates do not change."""

import platform
import re
import ssl
import sys
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

from lvskeeper import __version__
from lvskeeper.doctor.findings import Finding, ok


def versions() -> Iterator[Finding]:
    """Yield what this command runs on."""
    openssl = " ".join(ssl.OPENSSL_VERSION.split()[:2])
    owner = "the system's" if _uses_system_openssl() else "its own"
    python = f"Python {platform.python_version()} with {owner} {openssl}"
    yield ok("versions", f"lvskeeper {__version__}, {python}")
    if libraries := _libraries():
        yield ok("versions", ", ".join(f"{name} {metadata.version(name)}" for name in libraries))


def _uses_system_openssl() -> bool:
    """Return whether the library is a file of its own, and not among those of a separate Python."""
    loaded = re.search(rb" (/.*/libssl\.so)", Path("/proc/self/maps").read_bytes())
    own = f"{sys.base_prefix}/".encode()
    return loaded is not None and (own == b"/usr/" or not loaded[1].startswith(own))


def _libraries() -> list[str]:
    """Return the names of the libraries that lvskeeper requires; a source tree has no such list."""
    return [
        re.split(r"[^\w.-]", required)[0]
        for installed in list(metadata.distributions(name="lvskeeper"))[:1]
        for required in installed.requires or ()
        if "extra ==" not in required
    ]

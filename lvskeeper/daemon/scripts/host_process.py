"""The program of the script host: starts it without Python's ``ssl``.

asyncio imports ``ssl`` if it can. The host uses no TLS, and needs an eighth less memory without
that module.
"""

import sys

if __name__ == "__main__":
    sys.modules["ssl"] = None  # type: ignore[assignment] # makes its import raise ImportError
    from lvskeeper.daemon.scripts.host import main

    main()

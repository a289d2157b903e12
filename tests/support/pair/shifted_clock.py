"""``lvskeeper`` with another time of day; the machine's clock stays as it is.

``python -m support.pair.shifted_clock LINK -m MODULE ...`` adds seconds to ``time.time``: the
target of LINK, which may change. OpenSSL does not see that.
"""

import runpy
import sys
import time
from pathlib import Path

if __name__ == "__main__":
    shift, true_time = Path(sys.argv[1]), time.time
    time.time = lambda: true_time() + float(shift.readlink().name)
    sys.argv = sys.argv[3:]
    runpy.run_module(sys.argv[0], run_name="__main__")

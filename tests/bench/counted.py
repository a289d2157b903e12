"""What is measured in the VM that counts instructions, in one boot of it."""

import sys

from bench import defaults, fast_path, forged_syns, ipvs_tool, program, snmp_walk, throughput
from bench.measure import MISSED


def main() -> int:
    """Print the rows of all; return 1 if one misses its limit."""
    program.main()
    ipvs_tool.main()
    snmp_walk.main()
    throughput.main()
    fast_path.main()
    defaults.main()
    forged_syns.main()
    return int(bool(MISSED))


if __name__ == "__main__":
    sys.exit(main())

"""`python -m release [--stretch NAME] [PART...]`, as root in the checkout."""

import sys

from release.command import main
from release.parts import PARTS

sys.exit(main(sys.argv[1:], PARTS))

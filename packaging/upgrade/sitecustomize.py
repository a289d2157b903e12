"""Lets a process start its children with its own Python, also after an upgrade.

It was started by a link, which keep-libraries then turns to the new version.
"""

import os
import sys

sys.executable = os.path.realpath(sys.executable)

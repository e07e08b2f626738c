#!/usr/bin/env python3
"""Uses the console in Chromium as people do: `stories.py` has a story of a few clicks for each feature.

    run.py --server target/release/ferrolite [--work DIR] [--only WORD] [--without WORD] [--pictures docs]

Needs Debian's `chromium`, `xvfb` and `xdotool`. The packages come from PyPI into --work (default target/console), which the next
run reuses. Exit status 0 if all stories ended well. With --pictures, it takes the pictures of the documentation instead.
"""
import os
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "support"))
from pypackages import install  # noqa: E402
from pyscript import arguments  # noqa: E402

PACKAGES = ["playwright==1.66.1", "axe-playwright-python==0.1.8"]


def main():
    parser = arguments(__doc__, work="console")
    parser.add_argument("--only", default="")
    parser.add_argument("--without", default="")
    parser.add_argument("--pictures", default="")
    options = parser.parse_args()
    browser = shutil.which("chromium")
    if browser is None:
        sys.exit("chromium is missing: apt-get install chromium")
    python = install(options.work, PACKAGES)
    command = [python, os.path.join(HERE, "stories.py"), options.server, browser, options.only, options.without, options.pictures]
    sys.exit(subprocess.run(command).returncode)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Uses the console in Chromium as people do: `stories.py` has a story of a few clicks for each feature.

    run.py --server target/release/ferrolite [--work DIR] [--only WORD] [--without WORD] [--pictures docs] [--firefox]

Needs Debian's `chromium`, `xvfb` and `xdotool`. The packages come from PyPI into --work (default target/console), which the next
run reuses. Exit status 0 if all stories ended well. With --pictures, it takes the pictures of the documentation instead.

--firefox uses Debian's `firefox-esr`. There, Playwright cannot tap, double-click, report a download or repeat a request, and it closes
the password dialog by itself, so such stories fail.
"""
import os
import shutil
import subprocess
import sys

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "support"))
from pypackages import install  # noqa: E402
from pyscript import arguments  # noqa: E402

# The newer Playwright sends a command that Debian's Firefox does not know.
PLAYWRIGHT = {"chromium": "playwright==1.66.1", "firefox-esr": "playwright==1.62.0"}
AXE = "axe-playwright-python==0.1.8"


def main():
    parser = arguments(__doc__, work="console")
    parser.add_argument("--only", default="")
    parser.add_argument("--without", default="")
    parser.add_argument("--pictures", default="")
    parser.add_argument("--firefox", action="store_true")
    options = parser.parse_args()
    browser = "firefox-esr" if options.firefox else "chromium"
    if shutil.which(browser) is None:
        sys.exit(f"{browser} is missing: apt-get install {browser}")
    python = install(options.work, [PLAYWRIGHT[browser], AXE])
    command = [python, os.path.join(HERE, "stories.py"), options.server, browser, options.only, options.without, options.pictures]
    sys.exit(subprocess.run(command).returncode)


if __name__ == "__main__":
    main()

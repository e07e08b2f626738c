#!/usr/bin/env python3
"""Times everyday work through each interface, beside the last release, on a small and on a large input.

    run.py --server target/release/ferrolite --old PROGRAM --old-package DIR [--only PATTERN] [--rounds N]

--old-package is packaging/python of that release. The two programs take turns, and each figure is the best of its rounds. A ratio
below 1 means that the old one is faster. It needs curl, npm and chromium, and installs its packages into --work.
"""
import contextlib
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path[:0] = [str(Path(__file__).resolve().parents[2] / name) for name in ("bench", "support")]
import cases
import rig
from pypackages import add_own_package, install
from pyscript import ROOT
from subject import Subject

PACKAGES = ["playwright==1.66.1", "SQLAlchemy==2.1.10"], ["@libsql/client"]


@contextlib.contextmanager
def started(program: str, package: Path, folder: Path, work: Path, *, is_old: bool) -> Iterator[Subject]:
    folder.mkdir()
    with rig.Node(program, "serve", str(folder / "data"), ["-fk"]) as node:
        yield Subject(node, package, folder, work, is_old)


def seconds(subject: Subject, case: cases.Case, count: int) -> float:
    subject.clear()
    work = case.prepare(subject, count)
    began = time.monotonic()
    # A client that has to start first tells its own time.
    return work() or time.monotonic() - began


def main() -> None:
    parser = rig.arguments(__doc__, work="features")
    parser.add_argument("--old", required=True, type=rig.program, metavar="BIN")
    parser.add_argument("--old-package", required=True, type=lambda path: Path(path).resolve(), metavar="DIR")
    parser.add_argument("--only", default="", metavar="PATTERN")
    parser.add_argument("--rounds", type=rig.positive, default=3)
    options = parser.parse_args()
    python = install(options.work, *PACKAGES)
    if sys.executable != python:
        os.execv(python, [python, "-B", *sys.argv])
    add_own_package(options.work)
    shutil.copy(Path(__file__).with_name("client.mjs"), options.work)
    print("| interface | work | small | ms | ratio | large | ms | ratio |\n" + "|---" * 8 + "|")
    for case in (it for it in cases.ALL if re.search(options.only, f"{it.interface} {it.title}")):
        with (tempfile.TemporaryDirectory() as folder,
              started(options.server, ROOT / "packaging/python", Path(folder, "new"), options.work, is_old=False) as new,
              started(options.old, options.old_package, Path(folder, "old"), options.work, is_old=True) as old):
            cells = []
            for count, rounds in ((case.small, 3 * options.rounds), (case.large, options.rounds)):
                times = [(seconds(new, case, count), seconds(old, case, count)) for _ in range(rounds)]
                ours, theirs = map(min, zip(*times, strict=True))
                cells += [f"{count:,}", f"{ours * 1e3:,.1f}", f"{theirs / ours:.2f}"]
            print("|", " | ".join([case.interface, case.title, *cells]), "|", flush=True)


if __name__ == "__main__":
    rig.run(main)

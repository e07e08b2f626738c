#!/usr/bin/env python3
"""Runs what users of a release have typed (see examples.py) with its program and with a newer one, and compares.

    previous.py --release COMMIT --old BIN --server BIN [--reviewed FILE] [--only PAGE]

Each difference in stdout, stderr or exit status must stand in the reviewed list, and each entry of the list must still occur.
An entry only adds output, or quotes the wrong result of the old program, or the line of the changelog that announces a break (see differences.txt).
It needs root: a page runs in namespaces of its own, where the default ports are free and no other host can be reached.

This shows what 0.4.0 broke in the shell of 0.3.0, once `.ci/full upgrade` has built both:

    tests/released/previous.py --release 05fca375 --old target/releases/05fca375/ferrolite \\
        --server target/releases/ed90ac11/ferrolite --reviewed /dev/null --only shell
"""
import contextlib
import difflib
import hashlib
import itertools
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "support"))
from examples import CORPUS, Example, pages
from pyscript import (
    ROOT,
    Failed,
    arguments,
    expect,
    folder_in_memory,
    output,
    program,
    run,
)
from reviewed import Entry, parse

PAGE_MAX_S = 300
# Counters and lags depend on timing, so a page with an unexpected result is played again.
ROUNDS = 3
# All processes of a page end with its shell.
ISOLATED = ["unshare", "--net", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
YEAR, EPOCH = time.gmtime().tm_year, int(time.time()) // 10**7
# What differs between two runs or two builds of one program. Times of other years, and whole durations, are data or settings.
VARYING = {
    r'(ferrolite\.|version="|  )\d\.\d+\.\d\b': r"\1VERSION",
    r"\bage1[0-9a-z]{58}\b": "KEY",
    # OpenSSL shows its search for primes.
    r"[.+*]{20,}": "PRIMES",
    r"(?<=Feature level: )\d+": "LEVEL",
    r'(commit[ =]"?)([0-9a-f]{7,}(-dirty)?|unknown)': r"\1ID",
    rf"\b{YEAR}(-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?|\d{{10}})|\b{EPOCH}\d{{7}}(\d{{3}})*\b": "TIME",
    r"(?<=\d  TIMEZ) {3,}": "  ",
    r"\b(\d+\.\d+ ?([nµm]?s|seconds)|\d+ m?s|\d+ns)\b": "DURATION",
    r'((\btime|_ms|[_"]seconds|_days_left)"?: ?)[\d.e-]+': r"\1DURATION",
    r"\b(?!\d+\b)[0-9a-f]{16,}\b": "ID",
    r'(\bid: |"index":)\d{12,}|("transaction":")[\w-]+|(\$argon2id\$[^$]+\$[^$]+\$)\S+': r"\1\2\3ID",
    r"(?<=: the base backup )(from|of) .* of the log \(.*\)": "and the log",
    r"(?<=\.sqlite\.gz )\(\d+ B\)": "(SIZE)",
}
# These commands print measurements. Only names, units and their order count.
MEASURES = re.compile(r"/metrics$|^ferrolite (bench -duration|backups \S+$)")
MEASUREMENT = re.compile(r" +(TIME\S*|-(?= )|(yes|no)$|\d[\d.,e+-]*( k?B)?(?!\S))", re.MULTILINE)
# `verify` races the archiver, so an archive's last index, its numbers of base backups and objects, and its size vary.
ARCHIVE_PROGRESS = re.compile(r"\d+ \d+(?= [\d.]+ k?B )|(?<=Objects read: )\d+|[\d.]+ k?B\b")

# The stdout, stderr and exit status of each example.
Transcript = dict[str, str]


def labelled(file: Path) -> str:
    """Line ends and invalid bytes count too."""
    *lines, rest = file.read_bytes().decode(errors="backslashreplace").replace("\r", "\\r").split("\n")
    return "".join(f"{file.suffix[1:]}: {line}\n" for line in lines + [f"{rest} (no line end)"] * bool(rest))


def play(server: str, release: Path, examples: list[Example], *, nodes_may_end: bool = False) -> Transcript:
    script = [(HERE / "prelude.sh").read_text()]
    for number, (_, command) in enumerate(examples):
        if command.startswith("ferrolite serve"):
            command = command.removesuffix("&")
        else:
            script.append("wait_for_nodes")
        script.append(f"{{\n{command}\n}} >../{number}.stdout 2>../{number}.stderr; echo $? >../{number}.status")
    with folder_in_memory() as name:
        folder, home = Path(name), Path(name, "home")
        home.mkdir()
        (home / "release").symlink_to(release)
        for alias in ["ferrolite", "rqlite", "rqlited"]:
            (folder / alias).symlink_to(server)
        (folder / "page.sh").write_text("\n".join(script))
        variables = {"PATH": f"{folder}:{os.environ['PATH']}", "HOME": str(home), "LANG": "C.UTF-8", "TZ": "UTC", "CORPUS": str(CORPUS)}
        variables["NODES_MAY_END"] = "yes" * nodes_may_end
        with (home / "page.log").open("a") as log, contextlib.suppress(subprocess.TimeoutExpired):
            subprocess.run([*ISOLATED, "bash", folder / "page.sh"], cwd=home, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                           timeout=PAGE_MAX_S, check=False)
        transcript = {}
        for number, example in enumerate(examples):
            expect((folder / f"{number}.status").exists(), f"{server} did not get through {example.name}\n{(home / 'page.log').read_text()}")
            text = "".join(labelled(folder / f"{number}.{part}") for part in ["stdout", "stderr", "status"]).replace(name, "")
            for pattern, word in VARYING.items():
                text = re.sub(pattern, word, text)
            if MEASURES.search(example.command):
                measured, status = text.rsplit("status:", 1)
                text = re.sub(" +", " ", MEASUREMENT.sub(" VALUE", measured)) + "status:" + status
            if example.command.startswith("ferrolite verify file:"):
                text = ARCHIVE_PROGRESS.sub("VALUE", re.sub(" +", " ", text))
            transcript[example.name] = text
        return transcript


def changes(old: str, new: str) -> list[str]:
    return [line for line in difflib.unified_diff(old.split("\n"), new.split("\n"), n=0, lineterm="") if not line.startswith(("@@", "---", "+++"))]


def digest(old: str, new: str) -> str:
    """Names a difference, so that an entry of the list excuses no other one in its example."""
    return hashlib.sha256("\n".join(changes(old, new)).encode()).hexdigest()[:8]


def objection(entry: Entry | None, old: str, new: str) -> str | None:
    """Why these outputs of an example fail the comparison, or None if they pass."""
    if old == new:
        return "is listed, but no longer differs" if entry else None
    if not entry or entry.digest != digest(old, new):
        return "is not listed"
    return entry.objection(old, new)


def compare(old: str, new: str, release: Path, examples: list[Example], reviewed: dict[str, Entry]) -> list[str]:
    """Returns the complaints about a page."""
    olds, news, unsettled = [], [], examples
    for _ in range(ROUNDS):
        try:
            olds.append(play(old, release, examples))
            news.append(play(new, release, examples, nodes_may_end=True))
        except Failed as failure:
            return [str(failure)]
        unsettled = [it for it in unsettled
                     if all(objection(reviewed.get(it.name), a[it.name], b[it.name]) for a, b in itertools.product(olds, news))]
        if not unsettled:
            break
    return [complaint(it, reviewed.get(it.name), [run[it.name] for run in olds], news[-1][it.name]) for it in unsettled]


def complaint(example: Example, entry: Entry | None, olds: list[str], new: str) -> str:
    hint = " (varies with the old program too: see VARYING)" if len(set(olds)) > 1 else ""
    command = [f"$ {line}" for line in example.command.splitlines()]
    return "\n    ".join([f"{digest(olds[-1], new)} {example.name}", f"{objection(entry, olds[-1], new)}{hint}", *command, *changes(olds[-1], new)])


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--release", required=True, metavar="COMMIT")
    parser.add_argument("--old", required=True, type=program, metavar="BIN")
    parser.add_argument("--reviewed", default=HERE / "differences.txt", type=Path, metavar="FILE")
    parser.add_argument("--only", metavar="PAGE", help="such as shell, flags or docs/using.md")
    options = parser.parse_args()
    reviewed = parse(options.reviewed.read_text(), (ROOT / "CHANGELOG.md").read_text())
    with folder_in_memory() as folder, ThreadPoolExecutor(4) as pool:
        release = Path(folder)
        output("git", "archive", "-o", f"{release}/files.tar", options.release, "README.md", "docs", "packaging", "tests/inputs", cwd=ROOT)
        output("tar", "-xf", "files.tar", cwd=release)
        found = pages(release, options.old)
        names = [example.name for page in found.values() for example in page]
        expect(len(set(names)) == len(names), "two examples have the same name")
        chosen = [page for name, page in found.items() if options.only in (None, name)]
        expect(chosen, f"the pages are: {', '.join(found)}")
        complaints = [f"{name}: is listed, but is no example" for name in reviewed if name not in names]
        complaints += itertools.chain(*pool.map(lambda page: compare(options.old, options.server, release, page, reviewed), chosen))
    print(*complaints, f"{sum(map(len, chosen))} examples, {len(reviewed)} reviewed differences, {len(complaints)} failures", sep="\n\n")
    return 1 if complaints else 0


if __name__ == "__main__":
    run(main)

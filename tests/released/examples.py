"""What users of a release have typed: its manual, its flags, its test inputs, and the scripts in corpus/."""
import itertools
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from pyscript import output

CORPUS = Path(__file__).resolve().parent / "corpus"
BLOCK = re.compile(r"^(?P<skipped> *<!-- not run: .*\n\s*?)?^(?P<indent> *)```sh\n(?P<text>(?s:.*?))^ *```$", re.MULTILINE)
NEEDS_ANOTHER_HOST = re.compile(r"\b(pip3?|npm) |\b(https?|wss?|s3|gs)://(?!localhost\b)|\bdb\d\b(?!\.)")
# A row of a table up to 0.4.0, and an item of a list since then.
FLAG = re.compile(r"^(?:\| |- )`(?P<names>-[\w-]+(?:, -[\w-]+)*) ?(?P<value>[^`]*)`(?: \| (?P<type>[a-z]+) \| |†? \()?(?:`(?P<default>[^`]+)`)?", re.MULTILINE)
# For flags without a default: by name, and otherwise by type.
VALUES = {
    "disco-mode": "dns", "follow": "http://localhost:4003", "cdc-config": "stdout", "memory-budget": "256MB",
    **dict.fromkeys(["join", "http-adv-addr", "raft-adv-addr", "otlp-endpoint"], "localhost:4004"),
    "": "true", "bool": "true", "duration": "500ms", "size": "64MB", **dict.fromkeys(["int", "uint", "n", "index"], "3"),
}


class Example(NamedTuple):
    name: str
    command: str


def with_local_addresses(text: str) -> str:
    """`host2:4001` becomes `localhost:4201`."""
    return re.sub(r"\bhost(\d+):(40\d\d)\b", lambda match: f"localhost:{int(match[1]) * 100 + int(match[2])}", text)


def is_complete(command: str) -> bool:
    if document := re.search(r" <<(?!<) ?['\"]?(\w+)", command):
        return command.endswith(f"\n{document[1]}")
    try:
        shlex.split(command, comments=True)
    except ValueError:
        return False
    return True


def of_manual(name: str, page: str) -> Iterator[Example]:
    """Reads a page by the rules of tests/project/docs.rs, up to the first example that needs another host.

    Ids and indexes are typed as the page shows them. Commands that run until Ctrl-C are left out.
    """
    for block in BLOCK.finditer(page):
        lines = [] if block["skipped"] else [line.removeprefix(block["indent"]) for line in block["text"].splitlines()]
        prompt = "$ " if any(line.startswith("$ ") for line in lines) else ""
        first = page.count("\n", 0, block.start("text")) + 1
        numbered = enumerate(lines, first)
        for number, line in numbered:
            command = line.removeprefix(prompt)
            if not line.startswith(prompt) or not command.strip() or command.startswith("#"):
                continue
            while not is_complete(command):
                command += "\n" + next(numbered)[1]
            command = re.sub(r"^(cargo run --release --|target/release/ferrolite) ", "ferrolite ", with_local_addresses(command))
            if NEEDS_ANOTHER_HOST.search(command):
                return
            # It would wait for a query that the id on the page has not cancelled.
            if command.startswith("wait %"):
                continue
            if "^C" not in itertools.takewhile(lambda below: not below.startswith("$ "), lines[number - first + 1:]):
                yield Example(f"{name}:{number}", command)


def of_flags(page: str) -> Iterator[Example]:
    """Gives each flag of a node to `ferrolite check` in every way. The flags of other commands need only be known."""
    seen: set[str] = set()
    for section in page.split("\n## "):
        command = re.match(r"ferrolite ([\w-]+)\n", section)
        for flag in FLAG.finditer(section):
            for spelling in flag["names"].split(", "):
                name = spelling.lstrip("-")
                if command:
                    value = flag["value"].split("|")[0].strip("\\")
                    yield Example(f"flags: {command[1]} {spelling}", f"ferrolite {command[1]} {spelling} {value and shlex.quote(value)} -h >/dev/null")
                    continue
                # The page lists -config twice.
                if name in seen:
                    continue
                seen.add(name)
                value = flag["default"] or VALUES.get(name) or VALUES.get((flag["type"] or flag["value"]).lower(), "sample")
                yield Example(f"flags: -{name}", f"ferrolite check -{name}={value} data")
                if "The environment and the configuration file" in page:
                    toml = value if re.fullmatch(r"true|\d+", value) else f'"{value}"'
                    yield Example(f"flags: -{name} as a variable", f"FERROLITE_{name.upper().replace('-', '_')}={value} ferrolite check data")
                    yield Example(f"flags: -{name} as a key", f"echo '{name} = {toml}' >node.toml; ferrolite check -config node.toml data")


def of_inputs(folder: Path) -> Iterator[Example]:
    """Gives each file to an empty database in every way that takes it."""
    yield Example("inputs: start", "ferrolite serve data")
    yield Example("inputs: empty", "ferrolite shell '.backup empty.sqlite'")
    for file in sorted(folder.glob("[!.]*")):
        path = f"release/tests/inputs/{file.name}"
        ways = {".import": f"ferrolite shell '.import {path}'"}
        if file.suffix == ".sql":
            ways |= {".read": f"ferrolite shell '.read {path}'", "stdin": f"ferrolite shell <{path}", "rqlite": f"rqlite <{path}",
                     "/db/load": f"curl -w ' %{{http_code}}' localhost:4001/db/load --data-binary @{path}"}
        for way, command in ways.items():
            yield Example(f"inputs: {file.name} by {way}", f"""{command}; echo "status $?"; ferrolite shell .dump '.restore empty.sqlite'""")


def of_corpus(file: Path) -> Iterator[Example]:
    """An example begins at a line `## NAME`."""
    for part in file.read_text().split("\n## ")[1:]:
        name, command = part.split("\n", 1)
        yield Example(f"{file.stem}: {name}", command.strip())


def with_other_commands(page: str, program: str) -> str:
    """From 0.8.0 on, the page of flags only names the other commands, and the program's help has their flags."""
    if "\n## ferrolite shell\n" in page:
        return page
    sections = output(program, "help", "-markdown").split("\n### ")
    return "\n## ".join([page, *(section for section in sections if section.startswith("ferrolite "))])


def pages(release: Path, program: str) -> dict[str, list[Example]]:
    """`release` has the files of the release, and `program` is its build. The examples of a page build on each other."""
    manual = {str(path.relative_to(release)): path.read_text() for path in [release / "README.md", *sorted(release.glob("docs/*.md"))]}
    found = {
        "inputs": of_inputs(release / "tests/inputs"),
        "flags": of_flags(with_other_commands(manual["docs/flags.md"], program)),
        **{file.stem: of_corpus(file) for file in sorted(CORPUS.glob("*.sh"))},
        **{name: of_manual(name, text) for name, text in manual.items()},
    }
    return {name: examples for name, page in found.items() if (examples := list(page))}

"""Reads the list of differences from a release (differences.txt), and checks an entry against what the two programs printed.

An output is a text of previous.py, in which each line begins with `stdout: `, `stderr: ` or `status: `.
"""
import re
from dataclasses import dataclass, field

from pyscript import Failed

# A failure of the example, or of a command whose exit status it prints.
FAILED_STATUS = re.compile(r"^(status:|stdout: status) [1-9]", re.MULTILINE)
# HTTP responses and the interactive shell report errors without an exit status.
ERROR_MESSAGE = re.compile(r'^std(out|err): (error\b|HTTP/\S+ [45])|"error": ?["{]', re.MULTILINE | re.IGNORECASE)


@dataclass
class Entry:
    digest: str
    kind: str
    # The quoted lines of the old output.
    wrong: set[str] = field(default_factory=set)

    def objection(self, old: str, new: str) -> str | None:
        """Why the entry does not excuse this difference, or None if it does."""
        if self.kind == "Broken":
            return None
        if any(len(sign.findall(new)) > len(sign.findall(old)) for sign in (FAILED_STATUS, ERROR_MESSAGE)):
            return "is a new refusal, which can be listed only as broken"
        if self.kind == "Added":
            return None if keeps_all(old, new) else "is listed as added, but old output is gone"
        old_lines = [line.rstrip() for line in old.splitlines()]
        new_lines = [line.rstrip() for line in new.splitlines()]
        if not self.wrong:
            return "is listed as corrected, but quotes no wrong result"
        if invented := self.wrong - set(old_lines):
            return f"quotes what the old program did not print: {min(invented)}"
        gone = {line for line in old_lines if old_lines.count(line) > new_lines.count(line)}
        if unquoted := gone - self.wrong:
            return f"loses a line that is not quoted as wrong: {min(unquoted)}"
        return None


def fields(output: str) -> list[tuple[str, str]]:
    """The lines with the name of their stream. A line of JSON is split into its members."""
    found = []
    for line in output.splitlines():
        stream, _, text = line.partition(": ")
        parts = re.findall(r"[{}]|[^{},]+", text) if '":' in text else [text]
        found += [(stream, part) for part in parts]
    return found


def keeps_all(old: str, new: str) -> bool:
    """Whether `new` has all fields of `old`, in their order."""
    remaining = iter(fields(new))
    return all(it in remaining for it in fields(old))


def check_announced(quote: str, changelog: str) -> None:
    """Fails unless the newest section of the changelog has `quote` as whole lines or sentences."""
    newest = "".join(re.split(r"^## .*", changelog, flags=re.MULTILINE)[1:2])
    words = r"\s+".join(map(re.escape, quote.removeprefix("- ").split()))
    if not re.search(rf"(^[-\s]*|[.:*|] ){words}($|(?<=[.*]) )", newest, re.MULTILINE):
        raise Failed(f"a break must quote a whole line or sentence of the newest section of CHANGELOG.md:\n{quote}")


def parse(text: str, changelog: str) -> dict[str, Entry]:
    """The entries by the names of their examples."""
    entries: dict[str, Entry] = {}
    kind = None
    entry = None
    for line in text.splitlines():
        if not line or line.startswith("#"):
            kind = entry = None
        elif reason := re.match(r"(Added|Corrected|Broken): (\S.*)", line):
            kind = reason[1]
            entry = None
            if kind == "Broken":
                check_announced(reason[2], changelog)
        elif kind and (listed := re.fullmatch(r"  (\w{8}) (.+)", line)):
            entry = Entry(listed[1], kind)
            entries[listed[2]] = entry
        elif entry and kind == "Corrected" and line.startswith("    -"):
            entry.wrong.add(line.removeprefix("    -").rstrip())
        else:
            raise Failed(f"expected `Added: REASON`, `Corrected: REASON` or `Broken: QUOTE`, its entries, or the old output of a corrected entry:\n{line}")
    return entries

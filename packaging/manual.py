"""Writes the man page and shell completions from the program's own help, so they cannot drift.

Usage: manual.py SHARE_DIRECTORY VERSION [EMULATOR...] PROGRAM
"""

import os
import re
import shlex
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

# Commands without a -h.
PLAIN = {
    "key": "Usage: ferrolite key > cluster.key",
    "flags": "Usage: ferrolite flags [-markdown]\n\n  -markdown   Print Markdown tables.",
    "version": "Usage: ferrolite version",
    "help": "Usage: ferrolite help",
}

MAN_END = r""".SH EXIT STATUS
0 for success, 1 for a failure, 2 for a wrong command line.
.SH FILES
.TP
.I /etc/ferrolite/ferrolite.conf
The flags of the systemd service.
.TP
.I /var/lib/ferrolite/data
Its data directory.
.SH SEE ALSO
The guides in
.IR /usr/share/doc/ferrolite/docs .
"""


@dataclass
class Command:
    name: str
    summary: str
    usage: str
    flags_of: "Command | None" = None

    def flags(self) -> list[str]:
        """The flags in the first column of the usage text."""
        if self.flags_of:
            return self.flags_of.flags()
        heads = re.findall(r"^  (-.*?)(?:  |$)", self.usage, re.MULTILINE)
        return re.findall(r"(?:^|, )(--?\w[\w-]*)", "\n".join(heads), re.MULTILINE)


def read_commands(program: list[str]) -> list[Command]:
    def ask(*words: str) -> str:
        return subprocess.check_output([*program, *words], text=True, stdin=subprocess.DEVNULL)

    listed = re.findall(r"^  ([a-z-]+) +([^:;\n]+)", ask("help"), re.MULTILINE)
    if not listed:
        sys.exit("`ferrolite help` lists no commands")
    commands = {name: Command(name, text, PLAIN.get(name) or ask(name, "-h")) for name, text in listed}
    commands["check"].flags_of = commands["serve"]
    return list(commands.values())


def roff(text: str) -> str:
    return "\\&" + text.strip().replace("\\", r"\e").replace("-", r"\-").replace("'", r"\(aq")


def man_section(command: Command) -> list[str]:
    lines = [f".SH FERROLITE {command.name.upper()}"]
    for line in command.usage.strip().splitlines():
        if not line:
            lines.append(".PP")
        elif re.match(r"  \S", line):
            head, *text = re.split(r"  +", line.strip(), maxsplit=1)
            lines += [".TP", rf"\fB{roff(head)}\fR", *map(roff, text)]
        else:
            lines.append(roff(line))
    return lines


def man_page(commands: list[Command], version: str) -> str:
    date = time.strftime("%Y-%m-%d", time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"])))
    lines = [
        f'.TH FERROLITE 1 {date} "Ferrolite {version}" "User Commands"',
        ".nh\n.ad l",
        ".SH NAME\nferrolite \\- replicated SQLite database with an HTTP API",
        ".SH SYNOPSIS\n.B ferrolite\n.I command\n.RI [ arguments ]",
        ".SH COMMANDS",
    ]
    for command in commands:
        lines += [".TP", f".B {roff(command.name)}", roff(command.summary)]
    for command in commands:
        lines += man_section(command)
    return "\n".join([*lines, MAN_END])


def bash(commands: list[Command]) -> str:
    cases = "\n".join(f"            {c.name}) words='{' '.join(c.flags())}' ;;" for c in commands)
    return f"""_ferrolite() {{
    local words=
    if ((COMP_CWORD == 1)); then
        words='{" ".join(c.name for c in commands)}'
    elif [[ $2 == -* ]]; then
        case ${{COMP_WORDS[1]}} in
{cases}
        esac
    fi
    mapfile -t COMPREPLY < <(compgen -W "$words" -- "$2")
}}
complete -o default -F _ferrolite ferrolite
"""


def zsh(commands: list[Command]) -> str:
    cases = "\n".join(f"        {c.name}) compadd -- {' '.join(c.flags())} ;;" for c in commands)
    return f"""#compdef ferrolite
if ((CURRENT == 2)); then
    local -a subcommands=({shlex.join(f"{c.name}:{c.summary}" for c in commands)})
    _describe command subcommands
elif [[ $PREFIX == -* ]]; then
    case $words[2] in
{cases}
    esac
else
    _files
fi
"""


def fish(commands: list[Command]) -> str:
    rules = []
    for command in commands:
        rules.append(f"__fish_use_subcommand -f -a {command.name} -d {shlex.quote(command.summary)}")
        for flag in command.flags():
            style = "-l" if flag.startswith("--") else "-o"
            rules.append(f"'__fish_seen_subcommand_from {command.name}' {style} {flag.lstrip('-')}")
    return "".join(f"complete -c ferrolite -n {rule}\n" for rule in rules)


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    share, version, *program = sys.argv[1:]
    commands = read_commands(program)
    for name, text in {
        "man/man1/ferrolite.1": man_page(commands, version),
        "bash-completion/completions/ferrolite": bash(commands),
        "zsh/site-functions/_ferrolite": zsh(commands),
        "fish/vendor_completions.d/ferrolite.fish": fish(commands),
    }.items():
        path = Path(share, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()

"""`python -m ferrolite run`. It stands before each start of a program, so it imports almost nothing."""
import _signal  # type: ignore[import-not-found]
import os
import sys

from ._redirect import pass_on
from ._redirect.target import RedirectError

USAGE = """usage: python -m ferrolite run FILE -- COMMAND [ARGUMENT...]

Runs the command. For Python's sqlite3 in it and in its children, FILE means the cluster that RQLITE_HOST,
FERROLITE_HOSTS, RQLITE_USER and FERROLITE_CA_CERT name. FILE must not have data: load it into the cluster,
and move it aside."""


def fail(message: str, status: int) -> int:
    print(message, file=sys.stderr)
    return status


def main(arguments: list[str]) -> int:
    if {"-h", "-help", "--help", "help"} & {*arguments[:1]} or {"-h", "-help", "--help"} & {*arguments[1:2]}:
        print(USAGE)
        return 0
    if len(arguments) < 4 or arguments[0] != "run" or arguments[2] != "--":
        return fail(USAGE, 2)
    _, file, _, *command = arguments
    try:
        pass_on(file)
    except RedirectError as error:
        return fail(f"ferrolite: {error}", 1)
    # Python ignores these, which the command would inherit.
    for name in ("SIGPIPE", "SIGXFSZ"):
        if hasattr(_signal, name):
            _signal.signal(getattr(_signal, name), _signal.SIG_DFL)
    try:
        if os.name == "nt":
            import subprocess
            return subprocess.call(command)
        os.execvp(command[0], command)
    except (OSError, ValueError) as error:
        return fail(f"ferrolite: cannot run {command[0]!r}: {getattr(error, 'strerror', error)}", 127 if isinstance(error, FileNotFoundError) else 126)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""Runs programs of file_programs.py on a file, and then under `python -m ferrolite run` while the leader is killed.

    redirected.py --server BINARY NAME...

Exit status 0 if each has printed the same both times.
"""
import difflib
import functools
import os
import subprocess
import sys
import tempfile

import file_programs
from pycluster import Cluster, electing
from pyscript import arguments, conclude, expect, folder_in_memory, output
from pysettings import Settings

PROGRAM = [sys.executable, file_programs.__file__]


def printed(name, folder, prefix=(), variables=None, halfway=lambda: None):
    lines = []
    with subprocess.Popen([*prefix, *PROGRAM, name], cwd=folder, env=variables, stdout=subprocess.PIPE, text=True) as program:
        for line in program.stdout:
            lines.append(line)
            if line.strip() == file_programs.HALFWAY:
                halfway()
    expect(program.returncode == 0 and len(lines) > 1, f"exit status {program.returncode}")
    return lines


def compare(name, cluster, settings):
    def variables(user):
        login = {"RQLITE_USER": f"{user}:{settings.password(user)}"} if settings.needs_login else {}
        return os.environ | settings.trust | login | {"RQLITE_HOST": leader.url, "FERROLITE_HOSTS": ",".join(node.url for node in cluster.nodes)}

    leader, file = cluster.leader(), file_programs.FILES.get(name, "app.db")
    with tempfile.TemporaryDirectory() as plain, tempfile.TemporaryDirectory() as redirected:
        if hasattr(file_programs, f"before_{name}"):
            for folder in (plain, redirected):
                output(*PROGRAM, f"before_{name}", cwd=folder)
            output(settings.server, "shell", f".restore {file}", cwd=redirected, env=variables("admin"))
            os.remove(f"{redirected}/{file}")
        expected = printed(name, plain)
        got = printed(name, redirected, [sys.executable, "-m", "ferrolite", "run", file, "--"], variables("app"), leader.kill)
    expect(got == expected, "".join(difflib.unified_diff(expected, got, "file", "cluster")))
    expect(not leader.is_running(), "the leader was not killed")
    cluster.start()
    expect(leader.query("SELECT name FROM sqlite_schema", level="linearizable"), "the cluster has no tables")
    cluster.verify()


def passes(server, name):
    with folder_in_memory() as folder:
        settings = Settings(server, folder, logs_in=True)
        with Cluster(electing(settings.nodes(3))) as cluster:
            return cluster.passes(name, compare, name, cluster, settings)


parser = arguments(__doc__)
parser.add_argument("names", nargs="+")
given = parser.parse_args()
conclude([*map(functools.partial(passes, given.server), given.names)])

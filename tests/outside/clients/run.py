#!/usr/bin/env python3
"""Runs the published client libraries of rqlite against one node and against three.

    run.py --server target/release/ferrolite [--work DIR]

- rqdb: the tests in its source package
- pyrqlite, and SQLAlchemy through it: `python_clients.py`
- rqlite-js: `javascript_client.mjs`, where npm is installed

The packages come from PyPI and npm into --work (default target/clients) and are reused by the next run. Exit status 0 if all
passed.
"""
import glob
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(os.path.dirname(HERE)))
sys.path.insert(0, os.path.join(ROOT, "tests", "support"))
from pycluster import Cluster, electing  # noqa: E402
from pypackages import install, pip  # noqa: E402
from pyscript import arguments, leave_out  # noqa: E402
from pysettings import HTTPS, Settings  # noqa: E402

RQDB = "rqdb==1.6.5"
PYTHON = [RQDB, "pyrqlite==2.2.3", "sqlalchemy==2.0.30", "sqlalchemy-rqlite==2.0", "pytest==8.3.4"]
# rqlite-js needs the second package but does not list it as a dependency.
JAVASCRIPT = ["rqlite-js@2.5.7", "@babel/runtime@8.1.10"]
RUN_MAX_S = 300


def fetch_tests_of_rqdb(work):
    shutil.rmtree(work / "rqdb", ignore_errors=True)
    pip(work, "download", "--no-deps", "--no-binary", ":all:", "--dest", work, RQDB)
    with tarfile.open(work / (RQDB.replace("==", "-") + ".tar.gz")) as package:
        members = [m for m in package.getmembers() if "/tests/" in m.name]
        for member in members:
            member.name = os.path.basename(member.name)
        package.extractall(os.path.join(work, "rqdb"), members)
    # Its tests import a file that the package does not contain. The file only sets a path.
    open(os.path.join(work, "rqdb", "helper.py"), "w").close()


def run(name, command, hosts, **how):
    """Runs the tests of one library and prints the outcome. True if they passed."""
    environment = {**os.environ, "HOSTS": ",".join(hosts)}
    done = subprocess.run(command, env=environment, timeout=RUN_MAX_S, capture_output=True, text=True, **how)
    last = (done.stdout.strip().splitlines() or [""])[-1]
    print("%-12s %d node(s): %s" % (name, len(hosts), "passed, " + last if done.returncode == 0 else "FAILED"))
    if done.returncode != 0:
        print(done.stdout[-4000:] + done.stderr[-4000:])
    return done.returncode == 0


def run_rqdb(python, work, folder, hosts):
    tests = os.path.join(folder, "rqdb")
    shutil.copytree(os.path.join(work, "rqdb"), tests)
    for path in glob.glob(os.path.join(tests, "test_*.py")):
        with open(path) as file:
            text = re.sub(r"(?m)^HOSTS = .*$", "HOSTS = %r" % (hosts,), file.read())
        with open(path, "w") as file:
            file.write(text)
    return run("rqdb", [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", tests], hosts)


def main():
    parser = arguments(__doc__, work="clients")
    parser.add_argument("--serve-args", default="serve")
    options = parser.parse_args()
    work = options.work
    python = install(work, PYTHON, JAVASCRIPT, then=fetch_tests_of_rqdb)
    is_fine = True
    for count in (1, 3):
        with (tempfile.TemporaryDirectory() as folder,
              Cluster(electing(Settings(options.server, folder, HTTPS).nodes(count, serve_args=options.serve_args))) as cluster):
            hosts = ["127.0.0.1:%d" % node.port for node in cluster.nodes]
            is_fine &= run_rqdb(python, work, folder, hosts)
            is_fine &= run("pyrqlite", [python, os.path.join(HERE, "python_clients.py")], hosts)
            if shutil.which("npm"):
                script = os.path.join(work, "javascript_client.mjs")
                shutil.copy(os.path.join(HERE, "javascript_client.mjs"), script)
                is_fine &= run("rqlite-js", ["node", script], hosts, cwd=work)
            else:
                is_fine &= leave_out("rqlite-js", "npm is not installed")
    sys.exit(0 if is_fine else 1)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Runs the published client libraries of rqlite against one node and against three.

    run.py --server target/release/ferrolite [--work DIR]

- rqdb: the tests in its source package
- pyrqlite, and SQLAlchemy through it: `python_clients.py`
- rqlite-js: `javascript_client.mjs`, where npm is installed

The packages come from PyPI and npm into --work (default target/clients) and are reused by the next run. Exit status 0 if all
passed.
"""
import argparse
import concurrent.futures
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
from pynode import STEADY, Node, free_port  # noqa: E402

RQDB = "rqdb==1.6.5"
PYTHON = [RQDB, "pyrqlite==2.2.3", "sqlalchemy==2.0.30", "sqlalchemy-rqlite==2.0", "pytest==8.3.4"]
# rqlite-js needs the second package but does not list it as a dependency.
JAVASCRIPT = ["rqlite-js@2.5.7", "@babel/runtime@7.26.0"]
RUN_MAX_S = 300


def install(work):
    """Installs what is missing in the directory. Returns the path of its Python."""
    python = os.path.join(work, "venv", "bin", "python")
    wanted, marker = "\n".join(PYTHON + JAVASCRIPT), os.path.join(work, "installed")
    if os.path.exists(marker) and open(marker).read() == wanted:
        return python
    shutil.rmtree(work, ignore_errors=True)
    os.makedirs(work)
    subprocess.run([sys.executable, "-m", "venv", os.path.join(work, "venv")], check=True)
    pip = [python, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    subprocess.run(pip + ["install", *PYTHON], check=True)
    subprocess.run(pip + ["download", "--no-deps", "--no-binary", ":all:", "--dest", work, RQDB], check=True)
    with tarfile.open(glob.glob(os.path.join(work, "rqdb-*.tar.gz"))[0]) as package:
        members = [m for m in package.getmembers() if "/tests/" in m.name]
        for member in members:
            member.name = os.path.basename(member.name)
        package.extractall(os.path.join(work, "rqdb"), members)
    # Its tests import a file that the package does not contain. The file only sets a path.
    open(os.path.join(work, "rqdb", "helper.py"), "w").close()
    if shutil.which("npm"):
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", work, *JAVASCRIPT], check=True)
    with open(marker, "w") as file:
        file.write(wanted)
    return python


def start(server, serve_args, folder, count):
    """Starts a cluster of `count` nodes and waits until all are ready."""
    raft = ["127.0.0.1:%d" % free_port() for _ in range(count)]
    nodes = []
    for number, address in enumerate(raft, 1):
        flags = ["-node-id", "n%d" % number, "-raft-addr", address]
        if count > 1:
            flags += ["-bootstrap-expect", str(count), "-join", ",".join(raft), *STEADY]
        nodes.append(Node(server, serve_args, os.path.join(folder, "n%d" % number), flags))
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(Node.start, nodes))
    return nodes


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
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True)
    parser.add_argument("--serve-args", default="serve")
    parser.add_argument("--work", default=os.path.join(ROOT, "target", "clients"))
    options = parser.parse_args()
    work = os.path.abspath(options.work)
    python = install(work)
    is_fine = True
    for count in (1, 3):
        with tempfile.TemporaryDirectory() as folder:
            nodes = start(os.path.abspath(options.server), options.serve_args, folder, count)
            hosts = ["127.0.0.1:%d" % node.port for node in nodes]
            is_fine &= run_rqdb(python, work, folder, hosts)
            is_fine &= run("pyrqlite", [python, os.path.join(HERE, "python_clients.py")], hosts)
            if shutil.which("npm"):
                script = os.path.join(work, "javascript_client.mjs")
                shutil.copy(os.path.join(HERE, "javascript_client.mjs"), script)
                is_fine &= run("rqlite-js", ["node", script], hosts, cwd=work)
            else:
                print("rqlite-js: left out, npm is not installed")
            for node in nodes:
                node.kill()
    sys.exit(0 if is_fine else 1)


if __name__ == "__main__":
    main()

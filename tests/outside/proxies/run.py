#!/usr/bin/env python3
"""Runs the proxies of docs/cluster.md and the examples of docs/drivers.md with real drivers and nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

Needs Debian, root, dnsmasq and Chromium. nginx and HAProxy are unpacked into --work (default target/proxies), so no service starts. The drivers
come from npm and PyPI. --only selects the checks whose printed name contains the text. Exit status 0 if all passed.
"""
import functools
import os
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import failover
import flaky
import responses
import setups
from pypackages import install_pinned
from pyscript import arguments, conclude
from setups import Backend

HERE = Path(__file__).resolve().parent
# Just enough for the health checks and the `fail_timeout` of the page. A busy machine may need long for a transaction.
DRAINING = ["-http-shutdown-delay=3s", "-http-shutdown-timeout=30s"]
SINGLE = ["-http-shutdown-timeout=100ms", "-changes-size=32MB", "-write-lock-idle=200ms"]


def unpack_proxies(work: Path) -> None:
    run = functools.partial(subprocess.run, cwd=work, check=True)
    (work / "debs/partial").mkdir(parents=True, exist_ok=True)
    run(["apt-get", "update", "-qq"])
    run(["apt-get", "install", "-y", "-qq", "--download-only", "--reinstall", "--no-install-recommends",
         "-o", f"Dir::Cache::archives={work / 'debs'}", "nginx", "haproxy"])
    for package in (work / "debs").glob("*.deb"):
        run(["dpkg", "--extract", package, "debian"])


def through(setup: Callable, fault: Callable, work: Path, cluster: Backend) -> None:
    with setup(cluster) as entrance:
        fault(work, cluster, entrance)


def passes(name: str, check: Callable[[Path, Backend], None], server: str, work: Path, count: int) -> bool:
    with tempfile.TemporaryDirectory() as folder, Backend(server, Path(folder), count, DRAINING if count > 1 else SINGLE) as cluster:
        return cluster.passes(name, check, work, cluster)


def main() -> None:
    parser = arguments(__doc__, work="proxies")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    server, work = options.server, options.work
    install_pinned(work, HERE, then=unpack_proxies)
    os.environ["PATH"] = f"{work}/debian/usr/sbin:{os.environ['PATH']}"
    os.environ["LD_LIBRARY_PATH"] = f"{work}/debian/usr/lib/{sysconfig.get_config_var('MULTIARCH')}"
    checks = [(f"nginx: {check.__name__}", check, 1) for check in (responses.cut_streams, responses.changes, responses.console)]
    checks += [(f"retry: {fault}", functools.partial(failover.failing_proxy, fault), 1) for fault in flaky.FAULTS]
    checks += [(f"{setup.__name__}: {fault.__name__}", functools.partial(through, setup, fault), 3)
               for setup in (setups.nginx, setups.haproxy, setups.dns) for fault in (failover.rolling_restart, failover.killed_leader)]
    conclude([passes(name, check, server, work, count) for name, check, count in checks if options.only in name])


if __name__ == "__main__":
    main()

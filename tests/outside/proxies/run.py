#!/usr/bin/env python3
"""Runs the configurations and examples of docs/proxies.md with real proxies, drivers and nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

Needs Debian, root, dnsmasq and Chromium. nginx and HAProxy are unpacked into --work (default target/proxies), so no service starts. The drivers
come from npm and PyPI. --only selects the checks whose printed name contains the text. Exit status 0 if all passed.
"""
import argparse
import functools
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import failover
import flaky
import responses
import setups
from pynode import Failed
from setups import ROOT, Cluster

HERE = Path(__file__).resolve().parent
PINS = ["package.json", "package-lock.json", "requirements.txt"]
# Just enough for the health checks and the `fail_timeout` of the page. A busy machine may need long for a transaction.
DRAINING = ["-http-shutdown-delay=3s", "-http-shutdown-timeout=30s"]
SINGLE = ["-http-shutdown-timeout=100ms", "-changes-size=32MB", "-write-lock-idle=200ms"]


def install(work: Path) -> None:
    wanted, marker = "".join((HERE / name).read_text() for name in PINS), work / "installed"
    if marker.exists() and marker.read_text() == wanted:
        return
    run = functools.partial(subprocess.run, cwd=work, check=True)
    (work / "debs/partial").mkdir(parents=True, exist_ok=True)
    run(["apt-get", "update", "-qq"])
    run(["apt-get", "install", "-y", "-qq", "--download-only", "--reinstall", "--no-install-recommends",
         "-o", f"Dir::Cache::archives={work / 'debs'}", "nginx", "haproxy"])
    for package in (work / "debs").glob("*.deb"):
        run(["dpkg", "--extract", package, "debian"])
    for name in PINS:
        shutil.copy(HERE / name, work)
    run(["npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts"])
    run([sys.executable, "-m", "venv", "--clear", "venv"])
    run([work / "venv/bin/pip", "--quiet", "--disable-pip-version-check", "install", "-r", "requirements.txt"])
    marker.write_text(wanted)


def through(setup: Callable, fault: Callable, work: Path, cluster: Cluster) -> None:
    with setup(cluster) as entrance:
        fault(work, cluster, entrance)


def passes(name: str, check: Callable[[Path, Cluster], None], server: str, work: Path, count: int) -> bool:
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(server, Path(folder), count, DRAINING if count > 1 else SINGLE)
        try:
            check(work, cluster)
        except Failed as failure:
            print(f"{name}: FAILED\n{failure}\n" + "\n\n".join(node.tail(8) for node in cluster.nodes), flush=True)
            return False
        finally:
            for node in cluster.nodes:
                node.kill()
    print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=Path)
    parser.add_argument("--work", default=ROOT / "target/proxies", type=Path)
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    server, work = str(options.server.resolve()), options.work.resolve()
    install(work)
    os.environ["PATH"] = f"{work}/debian/usr/sbin:{os.environ['PATH']}"
    os.environ["LD_LIBRARY_PATH"] = f"{work}/debian/usr/lib/{sysconfig.get_config_var('MULTIARCH')}"
    checks = [(f"nginx: {check.__name__}", check, 1) for check in (responses.cut_streams, responses.changes, responses.console)]
    checks += [(f"retry: {fault}", functools.partial(failover.failing_proxy, fault), 1) for fault in flaky.FAULTS]
    checks += [(f"{setup.__name__}: {fault.__name__}", functools.partial(through, setup, fault), 3)
               for setup in (setups.nginx, setups.haproxy, setups.dns) for fault in (failover.rolling_restart, failover.killed_leader)]
    passed = [passes(name, check, server, work, count) for name, check, count in checks if options.only in name]
    print(f"{sum(passed)} of {len(passed)} checks passed")
    sys.exit(0 if passed and all(passed) else 1)


if __name__ == "__main__":
    main()

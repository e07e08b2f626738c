#!/usr/bin/env python3
"""Runs the proxies of docs/proxies.md and the examples of docs/drivers.md with real drivers and nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

Needs Debian, root, dnsmasq, nft and Chromium. nginx and HAProxy are unpacked into --work (default target/proxies), so no service starts. The drivers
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
import own_clients
import responses
import setups
from machines import Backend, network
from pycluster import Cluster
from pypackages import add_own_package, install_pinned
from pyscript import arguments, conclude
from pysettings import AUTH, HTTPS, Settings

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


def single(server: str, folder: Path) -> Cluster:
    return Cluster(Settings(server, folder, [*AUTH, *HTTPS, "http-shutdown-delay"]).nodes(1, SINGLE))


def three(server: str, folder: Path) -> Cluster:
    return Backend(server, folder, DRAINING)


def passes(name: str, check: Callable[..., None], make: Callable[[str, Path], Cluster], server: str, work: Path) -> bool:
    with tempfile.TemporaryDirectory() as folder, make(server, Path(folder)) as cluster:
        return cluster.passes(name, check, work, cluster)


def main() -> None:
    parser = arguments(__doc__, work="proxies")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    server, work = options.server, options.work
    install_pinned(work, HERE, then=unpack_proxies)
    add_own_package(work)
    os.environ["PATH"] = f"{work}/debian/usr/sbin:{os.environ['PATH']}"
    os.environ["LD_LIBRARY_PATH"] = f"{work}/debian/usr/lib/{sysconfig.get_config_var('MULTIARCH')}"
    network()
    checks: list[tuple[str, Callable[..., None], Callable[[str, Path], Cluster]]] = []
    checks += [(f"nginx: {check.__name__}", check, single) for check in (responses.cut_streams, responses.changes, responses.console)]
    checks += [(f"retry: {fault}", functools.partial(failover.failing_proxy, fault), single) for fault in flaky.FAULTS]
    faults = [failover.rolling_restart, failover.killed_leader, failover.partitioned_node]
    # Behind a DNS name, only our own clients leave a node that still accepts connections.
    for setup, own_faults in ((setups.nginx, faults), (setups.haproxy, faults), (setups.dns, faults[:2])):
        checks += [(f"{setup.__name__}: {fault.__name__}", functools.partial(through, setup, fault), three) for fault in own_faults]
    for name, is_killed in (("killed_node", True), ("partitioned_node", False)):
        checks.append((f"dns, own clients: {name}", functools.partial(through, setups.dns, functools.partial(own_clients.survive, is_killed)), three))
    conclude([passes(name, check, make, server, work) for name, check, make in checks if options.only in name])


if __name__ == "__main__":
    main()

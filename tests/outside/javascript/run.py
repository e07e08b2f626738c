#!/usr/bin/env python3
"""Installs the JavaScript package as a user does, and runs it with Drizzle, Kysely and Prisma on a cluster from `ferrolite init`.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT] [--all]

Needs root and nft. The packages come from npm into --work (default target/javascript). --only selects the checks whose printed name contains
the text. Each fault hits the leader. --all adds partitions, lets each fault hit every node in turn, and installs from a clone with npm 11 and 12.
"""
import contextlib
import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "proxies"), str(HERE.parents[1] / "support")]
from machines import Backend, Machine
from pyexamples import examples_of, open_accounts
from pypackages import NPM_QUIET, install_pinned
from pyscript import ROOT, arguments, conclude, expect, output, wait


def install(project: Path, checkout: Path, *npm: str) -> None:
    """With the command of the manual."""
    project.mkdir(exist_ok=True)
    (project / "package.json").write_text("{}")
    archive = output(*npm, "pack", "--silent", f"{checkout}/packaging/javascript", cwd=project).strip()
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    expect(archive == f"ferrolite-{version}.tgz", f"npm has made {archive}, but Cargo.toml has version {version}")
    output(*npm, "install", *NPM_QUIET, archive, cwd=project)
    for kind, load in [("module", 'import { transact } from "ferrolite"'), ("commonjs", 'const { transact } = require("ferrolite")')]:
        expect(output("node", f"--input-type={kind}", "-e", f"{load}; transact(() => 'ok').then(console.log)", cwd=project) == "ok\n", kind)


def install_from_clone(folder: Path) -> None:
    output("git", "clone", "--quiet", str(ROOT), str(folder / "clone"))
    for version in (11, 12):
        install(folder / f"npm{version}", folder / "clone", "npx", "--yes", f"npm@{version}")


def make_project(project: Path, work: Path) -> None:
    install(project, ROOT, "npm")
    for path in [*HERE.glob("*.mjs"), HERE / "schema.prisma"]:
        shutil.copy(path, project)
    for name in ("connection.mjs", "dialect.mjs"):
        (project / name).write_text(examples_of("docs/drivers.md")[name])
    # Prisma would otherwise look for updates, and download an engine that only its migrations need.
    offline = {"CHECKPOINT_DISABLE": "1", "PRISMA_SCHEMA_ENGINE_BINARY": "/bin/false"}
    output(str(work / "node_modules/.bin/prisma"), "generate", cwd=project, env=os.environ | offline)


def types(project: Path, _: Backend) -> None:
    files = [str(shutil.copy(HERE / "typed.ts", project / name)) for name in ("typed.mts", "typed.cts")]
    for module, resolution, count in [("nodenext", "nodenext", 2), ("esnext", "bundler", 1)]:
        output("../node_modules/.bin/tsc", "--noEmit", "--strict", "--target", "es2022", "--lib", "es2022", "--types", "node",
               "--module", module, "--moduleResolution", resolution, *files[:count], cwd=project)


def prepare(cluster: Backend) -> dict[str, str]:
    """Makes empty tables, and returns the environment of an application."""
    open_accounts(cluster.nodes[0], 1)
    cluster.nodes[0].execute(["DROP TABLE IF EXISTS done", "CREATE TABLE done (id INTEGER PRIMARY KEY, kind TEXT NOT NULL)"])
    hosts = ",".join(f"https://{node.host}:{node.port}" for node in cluster.nodes)
    return {"PATH": os.environ["PATH"], "FERROLITE_HOSTS": hosts, "NODE_EXTRA_CA_CERTS": cluster.ca, **cluster.app}


def rules(project: Path, cluster: Backend) -> None:
    output("node", "--test-reporter=spec", "checks.mjs", cwd=project, env=prepare(cluster), timeout=600)


@contextlib.contextmanager
def killed(node: Machine) -> Iterator[None]:
    node.kill()
    try:
        yield
    finally:
        node.start()


def survives(fault: Callable, hits_all: bool, project: Path, cluster: Backend) -> None:
    """All clients go on during the fault. No call fails, and each write is stored once."""
    def told() -> dict[str, int]:
        report = json.loads(app.stdout.readline())
        expect(not report["errors"], "\n".join(report["errors"]))
        return report["confirmed"]

    def ask() -> dict[str, int]:
        print(file=app.stdin, flush=True)
        return told()

    def progress() -> None:
        before = ask()
        wait("all clients go on", lambda: all(count >= before[kind] + 5 for kind, count in ask().items()), pause_s=0.2)

    with subprocess.Popen(["node", "load.mjs"], cwd=project, env=prepare(cluster), text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as app:
        try:
            for node in [None, *cluster.nodes * hits_all]:
                progress()
                with fault(node or cluster.leader()):
                    progress()
                cluster.start()
            app.stdin.close()
            confirmed = told()
        finally:
            app.kill()
    query = functools.partial(cluster.nodes[0].query, level="linearizable")
    deposits = sum(confirmed.pop(kind) for kind in list(confirmed) if kind.endswith("deposits"))
    stored = (dict(query("SELECT kind, count(*) FROM done GROUP BY kind")), query("SELECT balance FROM accounts")[0][0])
    expect(stored == (confirmed, deposits), f"{confirmed} and {deposits} deposits are confirmed, but {stored} are stored")
    print(f"  {sum(confirmed.values())} inserts and {deposits} deposits", flush=True)


def main() -> None:
    parser = arguments(__doc__, work="javascript")
    parser.add_argument("--only", default="")
    parser.add_argument("--all", action="store_true")
    options = parser.parse_args()
    install_pinned(options.work, HERE)
    faults = {"killed node": killed, "frozen node": Machine.paused} | ({"partitioned node": Machine.cut_off} if options.all else {})
    checks = {"types": types, "rules": rules} | {name: functools.partial(survives, fault, options.all) for name, fault in faults.items()}
    # The project is below `work`, where Node.js finds the ORMs.
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory(dir=options.work) as project:
        if options.all:
            install_from_clone(Path(folder))
        make_project(Path(project), options.work)
        with Backend(options.server, Path(folder), ["-busy-poll=0", "-http-max-body-size=1MB"]) as cluster:
            conclude([cluster.passes(name, check, Path(project), cluster) for name, check in checks.items() if options.only in name])


if __name__ == "__main__":
    main()

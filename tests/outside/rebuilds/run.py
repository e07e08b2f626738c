#!/usr/bin/env python3
"""Runs migrations of Knex, MikroORM and Django that rebuild a table with child rows, against three real nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

The tools connect as docs/drivers.md says. Their packages come from npm and PyPI, and Node.js 22 from conda-forge, into --work (default
target/rebuilds). --only selects the checks whose printed name contains the text. Exit status 0 if all passed.
"""
import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "drivers"), str(HERE.parents[1] / "support")]
from project import ROOT, Project, expect, install
from pynode import Failed
from run import Cluster

FAMILY = ["INSERT INTO parents(id, name) VALUES(1, 'ann')", "INSERT INTO children(parent_id) VALUES(1)"]


def expect_rebuilt(cluster: Cluster) -> None:
    expect(cluster.query("""SELECT "notnull" FROM pragma_table_info('parents') WHERE name = 'name'"""), [[1]])
    expect(cluster.query("SELECT name FROM parents JOIN children ON parent_id = parents.id"), [["ann"]])
    expect(cluster.query("""SELECT "table" FROM pragma_foreign_key_list('children')"""), [["parents"]])


def rebuilding(script: str, step: str, *, then_drops: bool = False) -> Callable[[Project, Cluster], None]:
    def check(project: Project, cluster: Cluster) -> None:
        shutil.copy(HERE / script, project.path)
        project.run(script, "create")
        cluster.execute(FAMILY)
        project.run(script, step)
        expect_rebuilt(cluster)
        if then_drops:
            expect("would delete or change rows of children" in project.run(script, "drop", fails=True), True)
            expect_rebuilt(cluster)

    return check


CHECKS = {
    "Knex over HTTP": ("http", rebuilding("with-knex.mjs", "rebuild", then_drops=True)),
    "Knex over WebSocket": ("ws", rebuilding("with-knex.mjs", "rebuild", then_drops=True)),
    "Knex without a transaction": ("http", rebuilding("with-knex.mjs", "rebuild-without-transaction")),
    "MikroORM's migrator": ("http", rebuilding("with-mikro-orm.mjs", "rebuild", then_drops=True)),
    "MikroORM's schema generator": ("http", rebuilding("with-mikro-orm.mjs", "update")),
    "Django": ("http", rebuilding("with_django.py", "rebuild")),
}


def install_node(prefix: Path) -> None:
    """MikroORM needs a newer Node.js than Debian has."""
    if not (prefix / "bin/node").exists():
        subprocess.run(["micromamba", "create", "--yes", "--quiet", "--prefix", prefix, "--channel", "conda-forge", "nodejs=22"], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=Path)
    parser.add_argument("--work", default=ROOT / "target/rebuilds", type=Path)
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    work = options.work.resolve()
    install(work, HERE)
    install_node(work / "node")
    checks = {name: check for name, check in CHECKS.items() if options.only in name}
    passed = 0
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(str(options.server.resolve()), Path(folder), count=3, users=True)
        environment = {**cluster.environment, "PATH": f"{work}/node/bin:{os.environ['PATH']}", "DO_NOT_TRACK": "1"}
        for name, (transport, check) in checks.items():
            try:
                cluster.clear()
                with Project(work, cluster.url(transport), environment) as project:
                    check(project, cluster)
                print(f"{name}: passed", flush=True)
                passed += 1
            except Failed as failure:
                print(f"{name}: FAILED\n{failure}", flush=True)
        for node in cluster.nodes:
            node.kill()
    print(f"{passed} of {len(checks)} checks passed")
    sys.exit(0 if 0 < passed == len(checks) else 1)


if __name__ == "__main__":
    main()

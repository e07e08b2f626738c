#!/usr/bin/env python3
"""Runs the vector stores of Mastra and LangChain against a node, compares its vector functions with libSQL's, and runs the REGEXP tests
of SQLAlchemy's compliance suite.

    run.py --server target/release/ferrolite [--work DIR]

The packages come from npm and PyPI into --work (default target/vectors) and are reused by the next run. No model is used.
"""
import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from pynode import Node

HERE = Path(__file__).resolve().parent
PINS = ["package.json", "package-lock.json", "requirements.txt"]
# Mastra needs a newer Node.js than Debian has.
NODE_JS = "nodejs=22"
NO_TELEMETRY = {"MASTRA_TELEMETRY_DISABLED": "1", "LANGSMITH_TRACING": "false", "LANGCHAIN_TRACING_V2": "false", "DO_NOT_TRACK": "1"}
RUN_MAX_S = 600


def install(work: Path) -> None:
    """Installs the pinned packages into `work`, unless they are there."""
    wanted, marker = NODE_JS + "".join((HERE / name).read_text() for name in PINS), work / "installed"
    if marker.exists() and marker.read_text() == wanted:
        return
    work.mkdir(parents=True, exist_ok=True)
    for name in PINS:
        shutil.copy(HERE / name, work)
    for command in (
        ["micromamba", "create", "--yes", "--quiet", "--prefix", str(work / "conda"), "--channel", "conda-forge", NODE_JS],
        # LangChain names hundreds of integrations as its peers.
        ["npm", "ci", "--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--legacy-peer-deps"],
        [sys.executable, "-m", "venv", "--clear", "venv"],
        ["venv/bin/pip", "--quiet", "--disable-pip-version-check", "install", "-r", "requirements.txt"],
    ):
        subprocess.run(command, cwd=work, check=True)
    marker.write_text(wanted)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=Path)
    parser.add_argument("--work", type=Path, default=HERE.parents[2] / "target/vectors")
    arguments = parser.parse_args()
    work = arguments.work.resolve()
    os.environ.update(NO_TELEMETRY, PATH=f"{work / 'conda/bin'}{os.pathsep}{os.environ['PATH']}")
    install(work)
    failed = []
    for script in ("stores.mjs", "libsql.mjs", "sqlalchemy_regexp.py"):
        # Into `work`, where Node.js finds the packages.
        shutil.copy(HERE / script, work)
        command = ["node", "--test-reporter=spec", script] if script.endswith(".mjs") else ["venv/bin/python", script]
        with tempfile.TemporaryDirectory() as folder:
            node = Node(str(arguments.server.resolve()), "serve", f"{folder}/data")
            try:
                node.start()
                environment = {**os.environ, "FERROLITE_URL": f"http://127.0.0.1:{node.port}"}
                if subprocess.run(command, cwd=work, env=environment, timeout=RUN_MAX_S, check=False).returncode != 0:
                    failed.append(script)
            finally:
                node.kill()
    print(f"failed: {', '.join(failed)}" if failed else "all passed")
    return len(failed)


if __name__ == "__main__":
    sys.exit(main())

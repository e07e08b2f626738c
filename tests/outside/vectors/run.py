#!/usr/bin/env python3
"""Runs the vector stores of Mastra and LangChain against a node, compares its vector functions with libSQL's, and runs the REGEXP tests
of SQLAlchemy's compliance suite.

    run.py --server target/release/ferrolite [--work DIR]

The packages come from npm and PyPI into --work (default target/vectors) and are reused by the next run. No model is used.
"""
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from pypackages import install_pinned
from pyscript import arguments
from pysettings import HTTPS, Settings

HERE = Path(__file__).resolve().parent
NO_TELEMETRY = {"MASTRA_TELEMETRY_DISABLED": "1", "LANGSMITH_TRACING": "false", "LANGCHAIN_TRACING_V2": "false", "DO_NOT_TRACK": "1"}
RUN_MAX_S = 600


def main() -> int:
    options = arguments(__doc__, work="vectors").parse_args()
    work = options.work
    os.environ.update(NO_TELEMETRY)
    # LangChain names hundreds of integrations as its peers.
    python = install_pinned(work, HERE, "--legacy-peer-deps")
    failed = []
    for script in ("stores.mjs", "libsql.mjs", "sqlalchemy_regexp.py"):
        # Into `work`, where Node.js finds the packages.
        shutil.copy(HERE / script, work)
        command = ["node", "--test-reporter=spec", script] if script.endswith(".mjs") else [python, script]
        with tempfile.TemporaryDirectory() as folder, Settings(options.server, folder, HTTPS).node() as node:
            environment = {**os.environ, "FERROLITE_URL": node.url}
            if subprocess.run(command, cwd=work, env=environment, timeout=RUN_MAX_S, check=False).returncode != 0:
                failed.append(script)
    print(f"failed: {', '.join(failed)}" if failed else "all passed")
    return len(failed)


if __name__ == "__main__":
    sys.exit(main())

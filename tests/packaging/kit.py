"""What the checks of the artefacts share. run.sh gives them a network namespace, so every port is free."""

import json
import os
import ssl
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path

from pynode import NO_ANSWER, login
from pyscript import wait

DIST = Path("target/dist").resolve()
VERSION = os.environ["VERSION"]
IMAGE = "localhost/ferrolite"


def run(*words, status=0, **options):
    """Returns stdout, or stderr of a command that is expected to fail."""
    words = [str(word) for word in words]
    done = subprocess.run(words, capture_output=True, text=True, timeout=600, check=False, **options)
    assert done.returncode == status, f"{words}: {done.returncode}\n{done.stdout}{done.stderr}"
    return (done.stderr if status else done.stdout).strip()


def until(what, probe, limit=180):
    return wait(what, probe, limit, pause_s=0.3, despite=(AssertionError, *NO_ANSWER))


class Api:
    def __init__(self, url, user=None):
        self.url = url
        self.headers = {"Content-Type": "application/json"}
        if user:
            self.headers |= login(*user.split(":", 1))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        self.opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls)
        )

    def text(self, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, self.headers)
        with self.opener.open(request, timeout=60) as answer:
            return answer.read().decode()

    def json(self, path, body=None):
        return json.loads(self.text(path, body))

    def ready(self):
        until(f"{self.url} to be ready", lambda: self.text("/readyz?sync&timeout=3s"))
        return self

    def sql(self, statement, path="/db/execute"):
        answer = self.json(path, [statement])
        assert "error" not in answer and "error" not in answer["results"][0], answer
        return answer["results"][0]

    def value(self, statement):
        """From this node's own replica."""
        return self.sql(statement, "/db/query?level=none")["values"][0][0]

    def insert(self, numbers):
        """One write for each number, repeated until it is acknowledged."""
        inserts = [f"INSERT OR IGNORE INTO t VALUES({number})" for number in numbers]
        for statement in ["CREATE TABLE IF NOT EXISTS t (n INTEGER PRIMARY KEY)", *inserts]:
            until(statement, lambda statement=statement: [self.sql(statement)])

    def has_rows(self, count):
        until(f"{count} rows at {self.url}", lambda: self.value("SELECT count(*) FROM t") == count)

    def has_members(self, voters, readers=0):
        def votes():
            return sorted(node["voter"] for node in self.json("/nodes?nonvoters").values())

        until("the members", lambda: votes() == [False] * readers + [True] * voters)

    def has_equal_replicas(self, count):
        answer = self.json("/verify", {})
        assert answer["equal"] and len(answer["nodes"]) == count, answer


class Case(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def spawn(self, *words):
        with (self.dir / "log").open("a") as log:
            process = subprocess.Popen(words, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def cluster(self, programs):
        """Checks that these programs form one encrypted cluster and compute the same data."""
        home = Path(tempfile.mkdtemp(dir=self.dir))
        (home / "key").write_text(run(programs[0], "key"))
        nodes, processes = [], []
        for number, program in enumerate(programs, 1):
            host = f"127.0.0.{number}"
            flags = [f"-http-addr={host}:5001", f"-raft-addr={host}:5002", f"-cluster-key={home}/key"]
            flags += ["-join=127.0.0.1:5002"] if nodes else []
            processes.append(self.spawn(program, "serve", *flags, home / host))
            nodes.append(Api(f"http://{host}:5001").ready())
        nodes[0].has_members(len(nodes))
        nodes[-1].insert(range(20))
        # Compensated sums, NaN and subnormal numbers are what -ffast-math breaks.
        nodes[0].sql(
            "CREATE TABLE f AS SELECT sum(column1) s, 1e999 - 1e999 nan, 3e-308 / 1000 tiny, exp(0.3)"
            " FROM (VALUES (1e100), (1.0), (-1e100))"
        )
        nodes[0].has_equal_replicas(len(nodes))
        for node in nodes:
            node.has_rows(20)
            self.assertEqual(node.value("SELECT s = 1 AND nan IS NULL AND tiny > 0 FROM f"), 1)
        for process in processes:
            process.terminate()
            self.assertEqual(process.wait(), 0)

    def container(self, *words):
        name = run("podman", "run", "-d", "--pull=never", *words)
        self.addCleanup(run, "podman", "rm", "-fiv", "-t0", name)
        return name

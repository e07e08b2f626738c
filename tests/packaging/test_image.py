"""The container image, alone and through compose.yaml."""

import os
from urllib.error import HTTPError

from kit import IMAGE, Api, Case, run, until

ADMIN = "admin:secret"


def healthy(container):
    until("the health check", lambda: [run("podman", "healthcheck", "run", container)])


class Image(Case):
    def node(self, *words):
        return self.container("--network=host", "--read-only", "--read-only-tmpfs=false", "--env=FERROLITE_PASSWORD=secret", *words)

    def test_the_variables_of_rqlite_and_a_read_only_root(self):
        variables = ["NODE_ID=a b", "HTTP_ADDR=0.0.0.0:5001", "RAFT_ADDR=0.0.0.0:5002", "ENABLE_FK=1"]
        variables += ["RAFT_ADV_ADDR=127.0.0.1:5002", "DATA_DIR=/rqlite/file/x", "START_DELAY=1"]
        node = self.node("--hostname=box", *[f"--env={text}" for text in variables], IMAGE)
        api = Api("http://127.0.0.1:5001", ADMIN).ready()
        leader = api.json("/leader")
        self.assertEqual(
            [leader["id"], leader["addr"], leader["api_addr"]], ["a b", "127.0.0.1:5002", "http://box:5001"]
        )
        self.assertEqual(api.value("PRAGMA foreign_keys"), 1)
        self.assertEqual(run("podman", "exec", node, "stat", "-c%u", "/rqlite/file/x/db.sqlite"), "1000")
        # This sort needs temporary files.
        rows = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 50000)"
        self.assertEqual(api.value(f"{rows} SELECT count(DISTINCT printf('%1000d', n)) FROM c"), 50000)
        healthy(node)
        run("podman", "stop", "-t60", node)
        self.assertEqual(run("podman", "wait", node), "0")

    def test_enable_fk_can_turn_foreign_keys_off(self):
        self.node("--env=ENABLE_FK=false", IMAGE)
        settings = Api("http://127.0.0.1:4001", ADMIN).ready().json("/status?key=upgrade")
        self.assertEqual([settings["foreign_keys"], settings["asks_about_foreign_keys"]], [False, False])

    def test_the_defaults_cover_ipv4_and_ipv6(self) -> None:
        self.assertIn("FERROLITE_PASSWORD", run("podman", "run", "--rm", "--network=none", IMAGE, status=2))
        self.assertRegex(run("podman", "run", "--rm", "--network=none", "--env=FERROLITE_PASSWORD=p", IMAGE, "check"), "0 errors")
        node = self.node("--hostname=localhost", IMAGE)
        for host in ["127.0.0.1", "[::1]"]:
            Api(f"http://{host}:4001").ready()
        healthy(node)

    def test_flags_win_over_variables(self):
        flags = ["--node-id", "flag", "-http-addr", "127.0.0.2:5001", "-raft-addr=127.0.0.2:5002"]
        node = self.node("--env=NODE_ID=variable", "--user=12345:0", IMAGE, "run", *flags)
        self.assertEqual(Api("http://127.0.0.2:5001", ADMIN).ready().json("/leader")["id"], "flag")
        healthy(node)

    def test_a_node_without_a_leader_is_not_healthy(self):
        node = self.container("--network=none", IMAGE, "-trust-network", "-bootstrap-expect=3", "-join=127.0.0.1:4002")
        until("503", lambda: "503" in run("podman", "exec", node, "sh", "-c", "! healthcheck.sh"))

    def test_extensions_are_found_by_name(self):
        (self.dir / "e.c").write_text("int sqlite3_extension_init(void) { return 0; }")
        for name in ["one", "two"]:
            run("cc", "-shared", f"-Wl,-soname,{name}", "-o", f"{name}.so", "e.c", cwd=self.dir)
        run("python3", "-m", "zipfile", "-c", "one.zip", "one.so", cwd=self.dir)
        self.dir.chmod(0o755)
        words = ["--network=none", "--env=FERROLITE_TRUST_NETWORK=true", "--env=SQLITE_EXTENSIONS=one"]
        self.assertIn("one does not exist", run("podman", "run", "--rm", *words, IMAGE, status=1))
        words += ["-v", f"{self.dir}:/opt/extensions:ro"]
        words += ["--env=CUSTOM_SQLITE_EXTENSIONS_PATH=/opt/extensions/two.so", IMAGE]
        self.assertIn("Setting both", run("podman", "run", "--rm", *words, "-extensions-path=x", status=1))
        ask = ["podman", "exec", self.container(*words), "ferrolite", "shell", ".extensions"]
        until("the extensions", lambda: run(*ask).split() == ["one.so", "two.so"])

    def compose(self):
        """Gives a function that runs Compose on Podman."""
        socket = self.dir / "podman.sock"
        self.spawn("podman", "system", "service", "-t0", f"unix://{socket}")
        until("podman", socket.exists)
        env = {**os.environ, "DOCKER_HOST": f"unix://{socket}", "FERROLITE_IMAGE": IMAGE}
        env |= {f"FERROLITE_PORT_{n}": f"500{n}" for n in "123"}

        def compose(*words, file="packaging/container/compose.yaml", **variables):
            return run("docker-compose", "-f", file, *words, env=env | variables)

        self.addCleanup(compose, "down", "-v")
        return compose

    def test_compose_is_upgraded_from_0_7_0_as_the_changelog_says(self):
        compose, old = self.compose(), self.dir / "compose.yaml"
        # Unless FERROLITE_OLD_IMAGE names the image of 0.7.0, this one acts as that.
        trusting = "x-node: &node\n  environment: [FERROLITE_TRUST_NETWORK=true]"
        old.write_text(run("git", "show", "bae9ac86:packaging/container/compose.yaml").replace("x-node: &node", trusting))
        compose("up", "-d", "--pull=never", file=old, FERROLITE_IMAGE=os.environ.get("FERROLITE_OLD_IMAGE", IMAGE))
        nodes = [Api(f"http://127.0.0.1:500{n}", ADMIN).ready() for n in "123"]
        nodes[0].insert(range(100))
        compose("down", file=old)
        compose("up", "-d", "--pull=never", FERROLITE_PASSWORD="secret")
        nodes[0].insert(range(100, 200))
        for api in nodes:
            api.ready().has_rows(200)
            with self.assertRaisesRegex(HTTPError, "401"):
                Api(api.url).value("SELECT count(*) FROM t")
        nodes[0].has_equal_replicas(3)

    def test_compose_loses_no_row_when_the_leader_is_replaced(self):
        compose = self.compose()
        compose("up", "-d", "--pull=never")
        admin = "admin:" + compose("exec", "-T", "node1", "cat", "/etc/ferrolite/password")
        nodes = {f"node{n}": Api(f"http://127.0.0.1:500{n}", admin).ready() for n in "123"}
        nodes["node1"].has_members(3)
        self.assertIn("key", nodes["node1"].json("/status?key=mux.protection")["by"])
        nodes["node1"].insert(range(100))

        leader = nodes["node1"].json("/leader")["id"]
        survivor = next(api for name, api in nodes.items() if name != leader)
        compose("kill", leader)
        compose("rm", "-fs", leader)
        run("podman", "volume", "rm", f"ferrolite_data{leader[-1]}")
        survivor.insert(range(100, 200))
        compose("up", "-d", "--pull=never", "--no-recreate")
        nodes[leader].has_rows(200)
        survivor.has_members(3)

        compose("down")
        compose("up", "-d", "--pull=never")
        for name, api in nodes.items():
            api.ready().has_rows(200)
            healthy(compose("ps", "-q", name))
        survivor.has_equal_replicas(3)

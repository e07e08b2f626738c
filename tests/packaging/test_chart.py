"""The Helm chart: validated, and its pods run as containers that find each other through dnsmasq."""

import base64
import gzip
import json
import os
import re
import shutil
import signal
import sqlite3
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.error import HTTPError

import yaml
from kit import IMAGE, Api, Case, run, until

CHART = "packaging/helm/ferrolite"
PLAIN = Path("packaging/kubernetes")
GENERATED = "/api/v1/namespaces/shop/secrets/ferrolite-generated"
GATEWAY = "10.77.0.1"
FLUSH_ARP = ["ip", "neighbour", "flush", "all"]


class Pods:
    """Does the part of Kubernetes: secrets, volumes, variables, DNS, and a new address at each start."""

    def __init__(self, case, secrets):
        self.case, self.secrets, self.settings = case, secrets, {}
        self.specs, self.containers, self.records, self.addresses = {}, {}, {}, {}
        self.free = (f"10.77.0.{n}" for n in range(2, 255))
        self.hosts = case.dir / "hosts"
        self.hosts.touch()
        run("podman", "network", "create", "--disable-dns", "--subnet=10.77.0.0/24", "pods")
        case.addCleanup(run, "podman", "network", "rm", "pods")
        self.bridge = run("podman", "network", "inspect", "-f{{.NetworkInterface}}", "pods")
        self.dns = case.spawn(
            *["dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"],
            *["--local=/#/", f"--addn-hosts={self.hosts}"],
        )

    def apply(self, manifests):
        objects = [item for item in yaml.safe_load_all(manifests) if item]
        self.services = {o["metadata"]["name"]: o["spec"] for o in objects if o["kind"] == "Service"}
        for item in objects:
            name = item["metadata"]["name"]
            if item["kind"] == "Secret":
                self.secrets[name] = {k: base64.b64decode(v).decode() for k, v in item["data"].items()}
            if item["kind"] == "ConfigMap":
                self.settings[name] = item["data"]
            if item["kind"] == "StatefulSet":
                self.specs |= {f"{name}-{n}": item["spec"] for n in range(item["spec"]["replicas"])}
        for pod in sorted(self.specs.keys() - self.containers.keys()):
            self.start(pod)
        for pod in self.containers:
            self.probe(pod)

    def mounts(self, pod, spec):
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in spec["containers"][0]["volumeMounts"]:
            volume = volumes.get(mount["name"], {})
            path = Path(volume.get("hostPath", {}).get("path", self.case.dir / pod / mount["name"]))
            if "emptyDir" in volume:
                shutil.rmtree(path, ignore_errors=True)
            path.mkdir(parents=True, exist_ok=True)
            os.chown(path, 0, spec["securityContext"]["fsGroup"])
            path.chmod(0o2770)
            for source in volume.get("projected", {}).get("sources", []):
                for item in source["secret"]["items"]:
                    (path / item["path"]).write_text(self.secrets[source["secret"]["name"]][item["key"]])
                    (path / item["path"]).chmod(volume["projected"]["defaultMode"])
            yield f"--volume={path}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def look_up(self, pod, source):
        if entry := source.get("configMapKeyRef"):
            return self.settings[entry["name"]][entry["key"]]
        return {"metadata.name": pod, "metadata.namespace": "shop"}[source["fieldRef"]["fieldPath"]]

    def start(self, pod):
        template, service = self.specs[pod]["template"], self.specs[pod]["serviceName"]
        assert self.services[service]["selector"].items() <= template["metadata"]["labels"].items()
        assert self.services[service]["publishNotReadyAddresses"]
        spec = template["spec"]
        container = spec["containers"][0]
        env = {e["name"]: e.get("value") or self.look_up(pod, e["valueFrom"]) for e in container["env"]}
        address = self.addresses[pod] = next(self.free)
        self.containers[pod] = self.case.container(
            *["--network=pods", f"--ip={address}", f"--dns={GATEWAY}", f"--hostname={pod}"],
            *["--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL"],
            "--user={runAsUser}:{runAsGroup}".format(**spec["securityContext"]),
            *[f"--env={name}={value}" for name, value in env.items()],
            *self.mounts(pod, spec),
            IMAGE,
            *[re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], word) for word in container["args"]],
        )
        # Left alone, a bridge takes the lowest MAC address of its ports, and running pods lose their DNS server.
        run("ip", "link", "set", self.bridge, "address", "02:00:00:00:00:01")
        run("nsenter", "-n", "-t", run("podman", "inspect", "-f{{.State.Pid}}", self.containers[pod]), *FLUSH_ARP)
        # As in Kubernetes, the name appears only after the start.
        domain = f"{service}.shop.svc.cluster.local"
        self.records[pod] = f"{address} {pod}.{domain} {domain}\n"
        self.publish()

    def publish(self):
        self.hosts.write_text("".join(self.records.values()))
        self.dns.send_signal(signal.SIGHUP)

    def delete(self, *pods, grace=60):
        run("podman", "rm", "-f", f"-t{grace}", *[self.containers.pop(pod) for pod in pods])
        for pod in pods:
            del self.records[pod]
        self.publish()

    def api(self, pod, user=None):
        probe = self.specs[pod]["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]
        return Api(f"{probe['scheme'].lower()}://{self.addresses[pod]}:4001", user)

    def probe(self, pod):
        container = self.specs[pod]["template"]["spec"]["containers"][0]
        paths = [container[kind]["httpGet"]["path"] for kind in ["livenessProbe", "readinessProbe"]]
        try:
            until(f"the probes of {pod}", lambda: all(map(self.api(pod).text, paths)))
        except AssertionError:
            print(run("sh", "-c", f"podman logs --tail 30 {self.containers[pod]} 2>&1"))
            raise


def new_key():
    return run("podman", "run", "--rm", "--network=none", IMAGE, "ferrolite", "key")


class Values(Case):
    """These need only Helm."""

    def template(self, values: str, *flags: str, status: int = 0) -> str:
        words = ["helm", "template", "ferrolite", CHART, "--set=clusterKey.existingSecret=key", "-f-", *flags]
        return str(run(*words, input=values, status=status))

    def objects(self, values: str) -> dict[str, Any]:
        return {item["kind"]: item for item in yaml.safe_load_all(self.template(values)) if item}

    def test_the_grace_period_follows_the_shutdown_delay(self) -> None:
        for values, grace, flags in [("{}", 65, ["5s"]), ("shutdownDelaySeconds: 30", 90, ["30s"]), ("shutdownDelaySeconds: 0", 60, [])]:
            pod = self.objects(values)["StatefulSet"]["spec"]["template"]["spec"]
            container = pod["containers"][0]
            delays = [word.split("=")[1] for word in container["args"] if word.startswith("-http-shutdown-delay=")]
            self.assertEqual((pod["terminationGracePeriodSeconds"], delays, "lifecycle" in container), (grace, flags, not flags))

    def test_numbers_stay_as_typed(self) -> None:
        objects = self.objects("""
            image: {tag: 20261226}
            auth: {joinAs: 1000001, users: [{username: 1000001, password: 12345678901, perms: [all]}, {username: "*"}]}
            backup: {config: {keep: 14, sub: {bucket: 20261226}}}
            persistence: {size: 10737418240}
            extraArgs: [-raft-snap, 10000000]
            env: [{name: BUILD, value: 20261226}]
            podAnnotations: {build: 20261226}
        """)
        files = {name: json.loads(base64.b64decode(text)) for name, text in objects["Secret"]["data"].items()}
        self.assertEqual(files["users.json"][0], {"username": "1000001", "password": "12345678901", "perms": ["all"]})
        self.assertEqual(files["backup.json"], {"keep": 14, "sub": {"bucket": "20261226"}})
        spec = objects["StatefulSet"]["spec"]
        container = spec["template"]["spec"]["containers"][0]
        self.assertEqual(container["image"], "ferrolite:20261226")
        self.assertEqual(container["args"][-3:], ["-join-as=1000001", "-raft-snap", "10000000"])
        self.assertEqual(container["env"][-1]["value"], "20261226")
        self.assertEqual(spec["template"]["metadata"]["annotations"]["build"], "20261226")
        self.assertEqual(spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], "10737418240")

    def test_users_are_passed_on_with_ready_for_everybody(self) -> None:
        def passed(users: str) -> Any:
            return json.loads(base64.b64decode(self.objects(f"auth: {{joinAs: a, users: {users}}}")["Secret"]["data"]["users.json"]))

        everybody = {"username": "*", "perms": ["ready"]}
        users = [
            {"role": "sensor", "tables": {"readings": ["insert"]}, "_version": 1.5},
            {"Username": "a", "password": "<&>", "roles": ["sensor"], "transaction_mode": "exclusive", "comment": {"by": None}},
            {"username": "b", "perms": ["of-a-later-release"], "Note": 5},
        ]
        self.assertEqual(passed(json.dumps(users)), [*users, everybody])
        self.assertEqual(passed("[{username: '*', roles: [guest]}]"), [everybody | {"roles": ["guest"]}])
        self.assertEqual(passed("[{USERNAME: '*', Perms: [status]}]"), [{"USERNAME": "*", "Perms": ["status", "ready"]}])
        self.assertEqual(
            passed("[{role: 20261226}, {username: a, roles: [20261226], expires: 2099-06-30}]"),
            [{"role": "20261226"}, {"username": "a", "roles": ["20261226"], "expires": "2099-06-30"}, everybody],
        )

    def test_on_delete_has_no_settings_of_a_rolling_update(self) -> None:
        for values, kind, settings in [
            ("{}", "RollingUpdate", {"partition": 0}),
            ("{rollingUpdate: {partition: 2}}", "RollingUpdate", {"partition": 2}),
            ("{type: OnDelete, rollingUpdate: {partition: 2}}", "OnDelete", None),
        ]:
            strategy = self.objects(f"updateStrategy: {values}")["StatefulSet"]["spec"]["updateStrategy"]
            self.assertEqual(strategy, {"type": kind, "rollingUpdate": settings})

    def test_slips_are_refused(self) -> None:
        for values, text in {
            "replica: 5": "replica",
            "image: {tag: 1.10}": "tag",
            "auth: {users: [{username: a, permissions: [all]}]}": "permissions",
            "auth: {users: [{username: a, password: no}]}": "password",
            "auth: {users: [{username: '*', perms: status}]}": "must be a list",
            "auth: {users: [{username: a, password: 123456789012345678901}]}": "put it in quotes",
            "podAnnotations: {version: 1.10}": "put it in quotes",
            "follow: {urls: [db.example.com]}": "urls",
            "{follow: {urls: [http://db]}, readReplicas: 1}": "all pods are edge replicas",
        }.items():
            self.assertIn(text, self.template(values, status=1))

    def test_probes_are_merged_over_the_defaults(self) -> None:
        values = "{readinessProbe: {httpGet: {path: /readyz}}, livenessProbe: {tcpSocket: {port: api}}}"
        container = self.objects(values)["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]
        self.assertEqual(container["readinessProbe"]["httpGet"], {"path": "/readyz", "port": "api", "scheme": "HTTP"})
        self.assertEqual(set(container["livenessProbe"]), {"tcpSocket", "timeoutSeconds", "failureThreshold"})

    def test_the_number_of_voters_is_no_part_of_their_pods(self) -> None:
        three, five = self.objects("{}"), self.objects("replicas: 5")
        self.assertEqual(three["StatefulSet"]["spec"]["template"], five["StatefulSet"]["spec"]["template"])
        self.assertEqual([it["ConfigMap"]["data"] for it in (three, five)], [{"replicas": "3"}, {"replicas": "5"}])

    def api_server(self) -> tuple[dict[str, Any], list[str]]:
        """Returns its answers by path, and the flags with which Helm upgrades a release there."""
        groups = [{"name": g, "versions": [{"groupVersion": f"{g}/v1", "version": "v1"}]} for g in ["apps", "policy"]]
        answers: dict[str, Any] = {
            "/version": {"major": "1", "minor": "33", "gitVersion": "v1.33.0"},
            "/api": {"versions": ["v1"]},
            "/apis": {"groups": groups},
            GENERATED: None,
        }
        kinds = {"v1": ["Service", "ConfigMap", "Pod", "Secret"], "apps/v1": ["StatefulSet"], "policy/v1": ["PodDisruptionBudget"]}
        for version, names in kinds.items():
            resources = [{"name": kind.lower() + "s", "namespaced": True, "kind": kind} for kind in names]
            path = f"/apis/{version}" if "/" in version else "/api/v1"
            answers[path] = {"groupVersion": version, "resources": resources}

        class Kubernetes(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                answer = answers.get(self.path.split("?")[0], {})
                self.send_response(404 if answer is None else 200)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                self.wfile.write(json.dumps(answer).encode())

            def log_message(self, *_: object) -> None:
                """Keeps the requests out of the output."""

        server = self.enterContext(HTTPServer(("127.0.0.1", 0), Kubernetes))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)
        flags = ["--is-upgrade", "--dry-run=server", "--namespace=shop", f"--kubeconfig={os.devnull}"]
        flags += [f"--kube-apiserver=http://127.0.0.1:{server.server_port}", "--disable-openapi-validation"]
        self.enterContext(mock.patch.dict(os.environ, KUBECACHEDIR=str(self.dir)))
        return answers, flags

    def test_generated_secrets_are_kept_and_never_added_unasked(self) -> None:
        answers, flags = self.api_server()
        answers["/apis/apps/v1/namespaces/shop/statefulsets/ferrolite"] = None

        def helm(values: str, *more: str, status: int = 0) -> str:
            return str(run("helm", "template", "ferrolite", CHART, "-f-", *more, input=values, status=status))

        def generated(values: str, *more: str) -> Any:
            objects = [it for it in yaml.safe_load_all(helm(values, *more)) if it]
            return next((it for it in objects if it["metadata"]["name"] == "ferrolite-generated"), {"data": {}})

        first, key = generated("{}"), "clusterKey: {existingSecret: key}"
        self.assertFalse(first["data"].items() & generated("{}")["data"].items())
        self.assertEqual(set(generated("trustNetwork: true")["data"]), {"cluster.key"})
        self.assertIn("would split the cluster", helm("trustNetwork: true", *flags, status=1))
        self.assertIn("has no users", helm(key, *flags, status=1))
        for answer in ["trustNetwork: true", "extraArgs: [-auth=/users]", "auth: {existingSecret: users, joinAs: node}"]:
            self.assertEqual(generated(f"{{{key}, {answer}}}", *flags)["data"], {})
        self.assertIn("password", generated(f"{{{key}, auth: {{generate: true}}}}", *flags)["data"])
        answers[GENERATED] = first
        for values in ["{}", "trustNetwork: true", "auth: {generate: true}", *[f"{it}: {{existingSecret: ferrolite-generated}}" for it in ["clusterKey", "auth"]]]:
            self.assertEqual(generated(values, *flags)["data"], first["data"])
        self.assertEqual(generated("auth: {generate: false}", *flags)["data"], {"cluster.key": first["data"]["cluster.key"]})

    def test_an_upgrade_that_could_lose_the_quorum_is_refused(self) -> None:
        running = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "ferrolite"}}
        answers, flags = self.api_server()
        answers[GENERATED] = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "kept"}, "data": {"password": "cA=="}}
        template = self.objects("{}")["StatefulSet"]["spec"]["template"]

        def pod(state: str) -> dict[str, Any] | None:
            metadata = {"name": "pod"} | (template["metadata"] if state != "o" else {})
            metadata |= {"deletionTimestamp": "2026-01-01T00:00:00Z"} if state == "t" else {}
            spec = {"containers": [{"image": "ferrolite:latest2"}]} if state == "i" else template["spec"]
            status = {"conditions": [{"type": "Ready", "status": str(state != "d")}]} if state != "p" else {}
            return None if state == "-" else {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status}

        # A letter for each pod. Ready: r, or o from an older chart, or i with an image from kubectl.
        # Not ready: d is down, p is pending, t terminates and still says that it is ready, - is missing.
        new = "image: {tag: new}"
        for pods, values, status in [
            *[("r" * count, f"{new}, replicas: {count}", 0) for count in range(1, 6)],
            *[(pods, new, 1) for pods in ["drr", "rdr", "trr", "prr", "-rr"]],
            ("rrd", new, 0),
            ("rrt", new, 0),
            ("ddr", new, 0),
            ("drr", "service: {port: 80}", 0),
            ("drr", "replicas: 5", 0),
            ("drr", "podAnnotations: {a: b}", 1),
            ("drr", "extraArgs: [-fk]", 1),
            ("doo", "", 1),
            ("dii", "", 1),
            ("odr", "", 0),
            ("drr", f"{new}, allowDegradedUpgrade: true", 0),
            ("drr", f"{new}, updateStrategy: {{type: OnDelete}}", 0),
            ("drr", f"{new}, updateStrategy: {{rollingUpdate: {{partition: 3}}}}", 0),
            ("drr", f"{new}, updateStrategy: {{rollingUpdate: {{partition: 2}}}}", 1),
            ("drr", f"{new}, replicas: 5", 0),
            ("drrr", f"{new}, replicas: 4", 1),
            ("drrrr", f"{new}, replicas: 5", 0),
            ("drrrd", f"{new}, replicas: 5", 0),
            ("drdrr", f"{new}, replicas: 5", 1),
            ("rrrdd", new, 0),
        ]:
            answers["/apis/apps/v1/namespaces/shop/statefulsets/ferrolite"] = running | {"spec": {"replicas": len(pods)}}
            answers |= {f"/api/v1/namespaces/shop/pods/ferrolite-{number}": pod(state) for number, state in enumerate(pods)}
            with self.subTest(pods=pods, values=values):
                said = self.template(f"{{{values}}}", *flags, status=status)
                self.assertEqual("loses the quorum" in said, status == 1, said)


class Chart(Case):
    def validate(self, *files):
        for version in ["1.25", "1.37"]:
            run("kubernetes-validate", "--strict", "-k", version, *files)

    def render(self, values):
        (self.dir / "values.json").write_text(json.dumps(values))
        run("helm", "lint", "--strict", CHART, "-f", self.dir / "values.json")
        manifests = run("helm", "template", "ferrolite", CHART, "-f", self.dir / "values.json")
        (self.dir / "rendered.yaml").write_text(manifests)
        self.validate(self.dir / "rendered.yaml")
        return manifests

    def test_the_plain_manifests_are_current(self):
        run(PLAIN / "render.sh", self.dir)
        self.validate(*PLAIN.glob("*.yaml"))
        for file in PLAIN.glob("*.yaml"):
            self.assertEqual(file.read_text(), (self.dir / file.name).read_text(), "run render.sh")

    def test_edge_replicas_need_no_key_and_keep_their_volumes(self) -> None:
        manifests = self.render({"follow": {"urls": ["https://db.example.com"]}})
        self.assertIn("volumeClaimTemplates", manifests)
        self.assertNotIn("voter", manifests)

    def test_wrong_values_are_explained(self):
        for values, text in {
            "auth.generate=true,auth.existingSecret=s": "set only one",
            "clusterKey.value=k,clusterKey.existingSecret=s": "set only one",
            "clusterKey.value=k,auth.existingSecret=s": "auth.joinAs",
            "clusterKey.value=k,replicas=0": "at least 1",
        }.items():
            self.assertIn(text, run("helm", "template", CHART, "--set", values, status=1))

    def test_pods_move_lose_a_volume_and_become_five(self):
        users = json.dumps([{"username": "node", "password": "n", "perms": ["all"]}, {"username": "*", "perms": ["ready"]}])
        pods = Pods(self, {"ferrolite-key": {"cluster.key": new_key()}, "ferrolite-users": {"users.json": users}})
        manifests = (PLAIN / "cluster.yaml").read_text()
        pods.apply(manifests)
        pods.api("ferrolite-0", "node:n").insert(range(50))
        pods.delete(*pods.containers, grace=0)
        pods.apply(manifests)
        pods.delete("ferrolite-0", grace=0)
        shutil.rmtree(self.dir / "ferrolite-0")
        pods.apply(manifests)

        auth = {"existingSecret": "ferrolite-users", "joinAs": "node"}
        manifests = self.render({"replicas": 5, "clusterKey": {"existingSecret": "ferrolite-key"}, "auth": auth})
        pods.apply(manifests)
        for number in [2, 1, 0]:
            pods.delete(f"ferrolite-{number}")
            pods.apply(manifests)
        pods.api("ferrolite-4", "node:n").has_members(5)
        for pod in pods.containers:
            pods.api(pod, "node:n").has_rows(50)

    def test_users_https_read_replicas_backup_and_restore(self):
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout tls.key -out tls.crt"
        run(*request.split(), cwd=self.dir)
        pods = Pods(self, {"tls": {name: (self.dir / name).read_text() for name in ["tls.key", "tls.crt"]}})
        place = {"version": 1, "type": "file", "sub": {"dir": "$PLACE", "name": "db.gz"}}
        users = [
            {"username": "admin", "password": 'a"b', "perms": ["all"]},
            {"username": "node", "password": "n", "perms": ["join", "join-read-only", "remove"]},
        ]
        admin = 'admin:a"b'
        values = {
            "clusterKey": {"value": new_key()},
            "readReplicas": 1,
            "auth": {"users": users, "joinAs": "node"},
            "tls": {"existingSecret": "tls"},
            "env": [{"name": "PLACE", "value": "/nas"}],
            "extraArgs": ["-fk"],
            "extraVolumes": [{"name": "nas", "hostPath": {"path": str(self.dir / "nas")}}],
            "extraVolumeMounts": [{"name": "nas", "mountPath": "/nas"}],
            "nodeSelector": {"disk": "ssd"},
            "persistence": {"storageClass": "fast"},
        }
        manifests = self.render(values | {"backup": {"config": place | {"interval": "1s"}}})
        pods.apply(manifests)
        with self.assertRaisesRegex(HTTPError, "401"):
            pods.api("ferrolite-0").value("SELECT 1")
        voter, reader = pods.api("ferrolite-0", admin), "ferrolite-read-0"
        voter.insert(range(50))
        voter.has_members(3, readers=1)
        pods.delete(reader, grace=0)
        pods.apply(manifests)
        pods.api(reader, admin).has_rows(50)
        pods.delete(reader)
        voter.has_members(3)

        until("a backup of all rows", lambda: self.rows_in_backup() == 50)
        for pod in list(pods.containers):
            pods.delete(pod, grace=0)
            shutil.rmtree(self.dir / pod)
        pods.apply(self.render(values | {"restore": {"config": place}}))
        for pod in pods.containers:
            pods.api(pod, admin).has_rows(50)

    def rows_in_backup(self):
        (self.dir / "copy").write_bytes(gzip.decompress((self.dir / "nas/db.gz").read_bytes()))
        with closing(sqlite3.connect(self.dir / "copy")) as copy:
            return copy.execute("SELECT count(*) FROM t").fetchone()[0]

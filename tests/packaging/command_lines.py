#!/usr/bin/env python3
"""Starts a voter, a read replica and an edge replica with the command line of each artefact: unit, image, Compose file and chart.

Only paths and addresses are changed, so it needs no container and no root. Each node must serve a row and stop cleanly. With the
addresses of the image, `ferrolite check` must find no error, and only users get the row.
It installs helm and docker-compose with micromamba if they are missing. Exit status 0 if all passed.
"""

import base64
import json
import os
import re
import shlex
import shutil
import signal
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from pynode import ERRORS, NO_ANSWER, Json, Node, login
from pypackages import install
from pyscript import (
    ROOT,
    Failed,
    arguments,
    conclude,
    expect,
    folder_in_memory,
    output,
    run,
    wait,
    write_secret,
)

PACKAGING = ROOT / "packaging"
ENTRYPOINT = str(PACKAGING / "container/docker-entrypoint.sh")
PASSWORD = 'a "b" \\ $c &'
# The flags that a user adds for each kind of node.
KINDS = {"voter": "", "replica": "-raft-non-voter -join voter:4002", "edge": "-follow http://voter:4001"}


class Host(Node):
    """A machine, container or pod. `root` stands for its /."""

    def __init__(self, server: str, root: Path) -> None:
        super().__init__(server, "", str(root), name=root.name)
        self.root = root
        self.words: list[str] = []
        (root / "etc/ferrolite").mkdir(parents=True)

    def command(self) -> list[str]:
        return [self.server, *self.words]

    def mapped(self, word: str) -> str:
        return re.sub(r"/(etc/ferrolite|var/lib/ferrolite|rqlite/file)\b", rf"{self.root}\g<0>", word)

    def answers(self, path: str) -> None:
        def is_ok() -> bool:
            expect(self.is_running(), f"{self.name} has ended with status {self.process.returncode}")
            return self.call("GET", path, headers={})[0] == 200

        wait(f"{self.name} answers {path}", is_ok, despite=NO_ANSWER)


class Site:
    """The hosts of one artefact, in the order of their start."""

    def __init__(self, server: str, python: str, folder: Path) -> None:
        self.server, self.python, self.folder = server, python, folder
        self.hosts: dict[str, Host] = {}
        self.kinds = list(KINDS)
        # Settings of the caller must not reach the artefacts.
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(folder)}

    def add(self, name: str) -> Host:
        self.hosts[name] = Host(self.server, self.folder / name)
        return self.hosts[name]

    def launch(self, host: Host, words: Sequence[str]) -> None:
        """`words` begin with the name of the program."""
        def address(match: re.Match[str]) -> str:
            named = self.hosts[match[1].split(".")[0] or host.name]
            return f"127.0.0.1:{named.port if match[2] == '1' else named.raft_port}"

        def mapped(word: str) -> str:
            word = host.mapped(re.sub(r"([\w.-]*):400([12])\b", address, word))
            # The name of the voters' service.
            first = next(iter(self.hosts.values()))
            return re.sub(r'"name":"[\w.-]+"', f'"name":"127.0.0.1","port":{first.raft_port}', word)

        expect(words[0] == "ferrolite", f"not a command line of ferrolite: {words}")
        host.words = [mapped(word) for word in words[1:]]
        host.launch(cwd=host.root)

    def entrypoint(self, host: Host, words: Sequence[str], variables: Mapping[str, str]) -> None:
        """Runs the script of the image, and launches what that would run."""
        tools = host.root / "bin"
        tools.mkdir()
        # Instead of serving, it prints its command line and the variable that the script may set.
        program = f"""[ "$1" = serve ] || exec '{self.server}' "$@"; printf '%s\\n' ferrolite "$@" "=${{FERROLITE_FOLLOW_CREDENTIALS-}}" """
        for name, text in {"hostname": f"echo {host.name}", "ferrolite": program}.items():
            (tools / name).write_text(f"#!/bin/sh\n{text}\n")
            (tools / name).chmod(0o755)
        env = {"PATH": f"{tools}:{os.defpath}", "TMPDIR": str(host.root)} | {name: host.mapped(value) for name, value in variables.items()}
        *line, credentials = output("bash", ENTRYPOINT, *words, env=env).splitlines()
        host.variables |= {name: value for name, value in variables.items() if "PASSWORD" not in name} | {"FERROLITE_FOLLOW_CREDENTIALS": credentials[1:]}
        output(self.server, "check", *map(host.mapped, line[2:]), env=self.variables | host.variables)
        self.launch(host, line)

    def serve_and_stop(self) -> None:
        hosts = list(self.hosts.values())
        for host in hosts:
            host.wait_until_ready()
        hosts[0].execute(["CREATE TABLE price(v)", "INSERT INTO price VALUES(100)"])
        for host in hosts:
            wait(f"{host.name} has the row", lambda host=host: host.query("SELECT v FROM price", level="none") == [[100]], despite=ERRORS)
            status = host.call("GET", "/db/query?level=none&q=SELECT+v+FROM+price", headers={})[0]
            expect(status == (401 if host.headers else 200), f"{host.name} gives a stranger status {status}")
        members = hosts[0].ask("/nodes?nonvoters")
        kinds = [("voter" if members[host.name]["voter"] else "replica") if host.name in members else "edge" for host in hosts]
        expect(list(dict.fromkeys(kinds)) == self.kinds, f"the nodes are of the kinds {kinds}")
        for host in reversed(hosts):
            host.stop()


def settings(path: Path) -> dict[str, str]:
    return dict(re.findall(r'^(\w+)="?(.*?)"?$', path.read_text(), re.MULTILINE))


def unit(site: Site) -> None:
    service = settings(PACKAGING / "systemd/ferrolite.service")
    for kind, flags in KINDS.items():
        host = site.add(kind)
        host.variables = settings(PACKAGING / "systemd/ferrolite.conf")
        host.variables["FERROLITE_FLAGS"] += f" -node-id {kind} -http-addr :4001 {flags}" + " -raft-addr :4002" * (kind != "edge")
        words = []
        for word in shlex.split(service["ExecStart"]):
            # systemd splits $NAME into words, but not ${NAME}.
            value = host.variables[word.strip("${}")] if word.startswith("$") else word
            words += [value] if word.startswith("${") else value.split()
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            host.variables["NOTIFY_SOCKET"] = str(host.root / "notify")
            systemd.bind(host.variables["NOTIFY_SOCKET"])
            systemd.setblocking(False)
            site.launch(host, words)
            host.wait_until_ready()
            wait(f"{kind} tells systemd that it is ready", lambda: b"READY=1" in systemd.recv(4096), despite=(BlockingIOError,))
        # As ExecReload does.
        host.process.send_signal(signal.SIGHUP)


def image(site: Site) -> None:
    key = output(site.server, "key")
    for kind, flags in KINDS.items():
        host = site.add(kind)
        host.headers = login("admin", PASSWORD)
        write_secret(host.root / "etc/ferrolite/key", key)
        write_secret(host.root / "etc/ferrolite/password", PASSWORD + "\n")
        password = {"FERROLITE_PASSWORD": PASSWORD} if kind == "voter" else {"FERROLITE_PASSWORD_FILE": "/etc/ferrolite/password"}
        site.entrypoint(host, [*flags.split(), *["-cluster-key=/etc/ferrolite/key"] * (kind != "edge")], password)


def single(site: Site) -> None:
    """One `docker run`, which needs a password and nothing else."""
    [default] = re.findall(r"^CMD (.*)", (PACKAGING / "container/Dockerfile").read_text(), re.MULTILINE)
    try:
        site.entrypoint(site.add("open"), json.loads(default), {})
    except Failed as refusal:
        expect("-trust-network" in str(refusal), str(refusal))
    else:
        raise Failed("the image starts without a password")
    site.hosts.clear()
    site.kinds = ["voter"]
    host = site.add("voter")
    host.headers = login("admin", PASSWORD)
    site.entrypoint(host, json.loads(default), {"FERROLITE_PASSWORD": PASSWORD})


def compose(site: Site) -> None:
    file = str(PACKAGING / "container/compose.yaml")
    services = json.loads(output("docker-compose", "-f", file, "--profile=*", "config", "--format=json", env=site.variables))["services"]
    (volume := site.folder / "key").mkdir()
    (site.folder / "ferrolite").symlink_to(site.server)
    # `config` prints a dollar sign as the file has it.
    command = [word.replace("$$", "$") for word in services.pop("key")["command"]]

    def make_secrets(**variables: str) -> dict[str, str]:
        output("bash", ENTRYPOINT, *command, cwd=volume, env={"PATH": f"{site.folder}:{os.defpath}", **variables})
        return {path.name: path.read_text() for path in volume.iterdir()}

    first = make_secrets()
    expect(len(first["password"]) > 32 and make_secrets() == first, "a second start has changed the key or the password")
    expect(make_secrets(FERROLITE_PASSWORD=PASSWORD) == first | {"password": PASSWORD + "\n"}, "FERROLITE_PASSWORD is not taken")
    ordered = sorted(services.values(), key=lambda service: service.get("profiles", []) == ["edge"])
    for host, service in [(site.add(service["hostname"]), service) for service in ordered]:
        for mount in service["volumes"]:
            if mount["source"] == "key":
                shutil.copytree(volume, f"{host.root}{mount['target']}", dirs_exist_ok=True)
        host.headers = login("admin", PASSWORD)
        site.entrypoint(host, service["command"], {name: value for name, value in service.get("environment", {}).items() if value})


def render(site: Site, release: str, values: Json) -> list[tuple[Host, Json]]:
    """Returns a host with its files for each pod, and the container."""
    text = output("helm", "template", release, str(PACKAGING / "helm/ferrolite"), "-f-", input=json.dumps(values), env=site.variables)
    convert = "import json, sys, yaml; print(json.dumps([it for it in yaml.safe_load_all(sys.stdin) if it]))"
    objects = json.loads(output(site.python, "-c", convert, input=text))
    secrets = {it["metadata"]["name"]: it["data"] for it in objects if it["kind"] == "Secret"}
    maps = {it["metadata"]["name"]: it["data"] for it in objects if it["kind"] == "ConfigMap"}
    pods = []
    for it in (it for it in objects if it["kind"] == "StatefulSet"):
        spec = it["spec"]["template"]["spec"]
        for variable in spec["containers"][0]["env"]:
            if reference := variable.get("valueFrom", {}).get("configMapKeyRef"):
                variable["value"] = maps[reference["name"]][reference["key"]]
        for number in range(it["spec"]["replicas"]):
            host = site.add(f"{it['metadata']['name']}-{number}")
            for secret in (source["secret"] for source in spec["volumes"][0]["projected"]["sources"]):
                for item in secret["items"]:
                    write_secret(host.root / "etc/ferrolite" / item["path"], base64.b64decode(secrets[secret["name"]][item["key"]]).decode())
            pods.append((host, spec["containers"][0]))
    return pods


def chart(site: Site) -> None:
    """The hub has what the chart generates, and the shop users of its own."""
    pods = render(site, "hub", {"replicas": 1, "readReplicas": 1})
    [admin] = [it for it in json.loads((pods[0][0].root / "etc/ferrolite/users.json").read_text()) if it["username"] == "admin"]
    follow = {"urls": ["http://hub-ferrolite-0:4001"], "credentials": f"admin:{admin['password']}"}
    pods += render(site, "shop", {"replicas": 1, "follow": follow, "auth": {"users": [admin]}})
    # The voter is last: a pod that waits for it must pass for alive.
    for host, container in reversed(pods):
        fields = {"metadata.name": host.name, "metadata.namespace": "default"}
        variables = {it["name"]: it.get("value") or fields[it["valueFrom"]["fieldRef"]["fieldPath"]] for it in container["env"]}
        words = container["args"]
        for name, value in variables.items():
            words = [word.replace(f"$({name})", value) for word in words]
        host.headers = login("admin", admin["password"])
        site.entrypoint(host, words, variables)
        host.answers(container["livenessProbe"]["httpGet"]["path"])
    for host, container in pods:
        host.answers(container["readinessProbe"]["httpGet"]["path"])


def judge(start: Callable[[Site], None], site: Site) -> bool:
    try:
        start(site)
        site.serve_and_stop()
    except ERRORS as error:
        logs = "".join(f"\n  {shlex.join(host.command())}\n{host.tail(5)}" for host in site.hosts.values() if host.proc)
        print(f"FAILED {start.__name__}: {error}{logs}", flush=True)
        return False
    finally:
        for host in site.hosts.values():
            host.kill()
    print(f"ok {start.__name__}", flush=True)
    return True


def main() -> None:
    options = arguments(__doc__, "command-lines").parse_args()
    options.work.mkdir(parents=True, exist_ok=True)
    os.environ["PATH"] += f":{options.work}/conda/bin"
    if not (shutil.which("helm") and shutil.which("docker-compose")):
        output("micromamba", "create", "-qy", "-p", f"{options.work}/conda", "-c", "conda-forge", "kubernetes-helm", "docker-compose")
    python = install(options.work, ["PyYAML==6.0.3"])
    artefacts = [unit, image, single, compose, chart]
    with folder_in_memory() as folder, ThreadPoolExecutor(len(artefacts)) as pool:
        sites = [Site(options.server, python, Path(folder, start.__name__)) for start in artefacts]
        for site in sites:
            site.folder.mkdir()
        conclude(list(pool.map(judge, artefacts, sites)))


if __name__ == "__main__":
    run(main)

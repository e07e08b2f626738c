#!/usr/bin/env python3
"""Follows the steps that `ferrolite init`, `user` and `retire` print, on machines in network namespaces, and uses the cluster with real clients.

Needs root, micromamba, minio, prometheus, docker-compose, npm, chromium and certutil. stand_ins.sh replaces scp, sudo, systemctl and docker.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))
from pypackages import install
from pyscript import ROOT, WAIT_S, Failed, arguments, expect, output, run, wait
from pysite import LIBC, Site

CLONE_NEWNS = 0x20000
HOSTS = ["db1", "10.88.0.2", "db3", "fd88::4"]
WAYS = ["With systemd", "In a container", "By hand", "With systemd"]
STORAGE = "http://10.88.0.9:9000"
ADMIN = ". 'my site/admin.env'\n"
APP = ". 'my site/app.env'\n"
DJANGO = """
import os, django, django.conf, django.core.management
user, password = os.environ["RQLITE_USER"].split(":")
database = {"ENGINE": "ferrolite.django", "NAME": os.environ["RQLITE_HOST"], "USER": user, "PASSWORD": password,
            "OPTIONS": {"ca_file": os.environ["FERROLITE_CA_CERT"]}}
django.conf.settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django.contrib.contenttypes"])
django.setup()
django.core.management.call_command("migrate")
"""
LIBSQL = """
import { createClient } from "@libsql/client";
const tx = await createClient({ url: process.env.RQLITE_HOST, authToken: process.env.FERROLITE_TOKEN }).transaction();
await tx.execute("CREATE TABLE t AS SELECT count(*) AS n FROM django_content_type");
await tx.commit();
"""
STRICT = """
import os, ssl, sys, urllib.request
context = ssl.create_default_context(cafile=os.environ["FERROLITE_CA_CERT"])
assert context.verify_flags & ssl.VERIFY_X509_STRICT
print(urllib.request.urlopen(sys.argv[1], context=context).read())
"""
# Each request is sent once, to each host in turn.
LOAD = """
while [ ! -e stop ]; do
    . ./client.env
    for url in ${FERROLITE_HOSTS//,/ }; do
        curl -sS -w ' %{http_code}\\n' --cacert my*/ca.pem -u $RQLITE_USER $url/db/execute -d '["INSERT INTO t VALUES (1)"]' 2>&1 || true
    done >>requests
    echo "$RQLITE_USER $FERROLITE_HOSTS" >used
    sleep 0.02
done
rm stop
"""


class Machine:
    def __init__(self, world: Path, name: str, number: int, cleanup: contextlib.ExitStack) -> None:
        self.id = name.replace(":", "_")
        self.url = f"https://[{name}]:4001" if ":" in name else f"https://{name}:4001"
        self.home = world / name.replace(":", "")
        self.processes: list[subprocess.Popen[bytes]] = []
        cleanup.callback(self.kill)
        shutil.copytree(world / "systemd", self.home / "etc")
        (self.home / "var").mkdir()
        self.site = Site(f"10.88.0.{number}")
        self.sh(f"""ip link add lan up type bridge
            ip address add {self.site.address}/24 dev lan
            ip address add fd88::{number}/64 dev lan nodad""")

    def plug_into(self, other: "Machine") -> None:
        self.sh(f"ip link add {self.id} type veth peer name {self.id} netns /proc/{os.getpid()}/fd/{other.site.handle}")
        for machine in (self, other):
            machine.sh(f"ip link set {self.id} master lan up")

    def command(self, script: str) -> list[str]:
        mounts = f"cd {self.home}; mount --bind etc /etc/ferrolite; mount --bind var /var/lib/ferrolite"
        return ["unshare", "--mount", "bash", "-ec", f". {ROOT}/tests/packaging/stand_ins.sh; {mounts}\n{script}"]

    def sh(self, script: str) -> str:
        with self.site.entered():
            return output(*self.command(script), stdin=subprocess.DEVNULL, timeout=3 * WAIT_S)

    def sees(self, text: str, script: str) -> None:
        wait(f"{text!r} from {script}", lambda: text in self.sh(script), pause_s=0.3, despite=(Failed,))

    def start(self, script: str) -> None:
        with self.site.entered(), (self.home / "log").open("ab") as log:
            self.processes.append(subprocess.Popen(self.command(script), stdout=log, stderr=log, start_new_session=True))

    def kill(self) -> None:
        while self.processes:
            process = self.processes.pop()
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def lose_disk(self) -> None:
        self.kill()
        self.sees("", "rm -rf data var/data log")


def step(printed: str, heading: str) -> str:
    """Returns the commands of the paragraph that begins with `heading`."""
    [paragraph] = [it for it in printed.split("\n\n") if it.startswith(heading)]
    return "\n".join(line for line in paragraph.splitlines() if line.startswith("    "))


def start(printed: str, machine: Machine, way: str) -> None:
    [example] = re.findall(r"shown for (\S+)\.", printed)
    machine.start(step(printed, way).replace(example, machine.id))


def have_sum(desk: Machine, nodes: list[Machine], total: int) -> None:
    for node in nodes:
        desk.sees(f"<{total}>", f"{APP}ferrolite shell {node.url} \"SELECT format('<%d>', sum(n)) FROM t\"")


def refuses_strangers(desk: Machine) -> None:
    for login, path in [("", "db/query?q=SELECT+1"), ("", "metrics"), ("-u admin:wrong", "status"), ("-u $RQLITE_USER", "db/backup")]:
        desk.sees("401", f"{APP}curl -s -w '%{{http_code}}' -o /dev/null --cacert my*/ca.pem {login} $RQLITE_HOST/{path}")
    desk.sees("cluster-key", "! ferrolite serve -trust-network -raft-addr 10.88.0.9:4002 -join db1:4002 -join-attempts 1 stranger 2>&1")
    expect("10.88.0.9:4002" not in desk.sh(ADMIN + "ferrolite status -json"), "a stranger has joined")


def certificates_pass(desk: Machine, nodes: list[Machine], work: Path) -> None:
    desk.sh("mkdir -p ~/.pki/nssdb; certutil -d ~/.pki/nssdb -N --empty-password; certutil -d ~/.pki/nssdb -A -n site -t C,, -i my*/ca.pem")
    for client in [
        "curl -sS --cacert my*/ca.pem",
        f"{work}/conda/bin/python -c '{STRICT}'",
        "NODE_EXTRA_CA_CERTS=$FERROLITE_CA_CERT node -e 'fetch(process.argv[1]).then(it => it.text()).then(console.log)'",
        "chromium --headless --no-sandbox --disable-gpu --disable-background-networking --dump-dom",
    ]:
        for node in nodes:
            desk.sees("node ok", f"{APP}{client} {node.url}/readyz")


def outlives_first_host(desk: Machine, first: Machine) -> None:
    """A frozen node accepts connections, and never responds."""
    os.killpg(first.processes[0].pid, signal.SIGSTOP)
    desk.sees("<3>", f"{APP}ferrolite shell \"SELECT format('<%d>', sum(n)) FROM t\"")
    desk.sees("all writes", ADMIN + "ferrolite backup-now")
    desk.sees("db3", ADMIN + "! ferrolite status")
    os.killpg(first.processes[0].pid, signal.SIGCONT)


def compose_reads_the_variables(desk: Machine) -> None:
    (desk.home / "compose.yaml").write_text("services: {app: {image: app, env_file: my site/app.dotenv}}")
    found = json.loads(desk.sh("docker-compose -p app config --format json"))["services"]["app"]["environment"]
    exported = dict(line.split("=", 1) for line in desk.sh(APP + "env | grep -E '^(RQLITE|FERROLITE)_'").splitlines())
    expect(found == exported, f"Compose reads {found}, and a shell {exported}")


def life_of_a_cluster(desk: Machine, nodes: list[Machine], work: Path) -> None:
    printed = desk.sh(f"ferrolite init -backup s3://bucket/shop?endpoint={STORAGE} -name db.test 'my site' {' '.join(HOSTS[:3])}")
    desk.sh(step(printed, "Copy"))
    for node, way in zip(nodes[:3], WAYS, strict=False):
        start(printed, node, way)
    desk.sees("db3", step(printed, "Check"))
    container = nodes[1].processes[0].pid
    nodes[1].sees("https://localhost:4001/readyz: 200", f"nsenter -t $(pgrep -P {container}) -m -p -S 1000 healthcheck.sh")
    refuses_strangers(desk)
    desk.sees('"values":[[1]]', ADMIN + """eval "$(sed -n 's/.*try it with: //p' ../db3/log)\"""")
    desk.sh(f"{APP}PYTHONPATH={ROOT}/packaging/python {work}/venv/bin/python -B -c '{DJANGO}'")
    desk.sh(f"{APP}cd {work}; NODE_EXTRA_CA_CERTS=$FERROLITE_CA_CERT node --input-type=module -e '{LIBSQL}'")
    desk.sh(ADMIN + "ferrolite bench -get /status -duration 100ms -connections 1")
    desk.sees("http://localhost:4001", "! RQLITE_HOST=https://db1:4001 ferrolite bench 2>&1")
    print("ok: it refuses strangers, and serves Django and libSQL's client", flush=True)

    leader = json.loads(desk.sh(ADMIN + "curl -s --cacert my*/ca.pem -u $RQLITE_USER $RQLITE_HOST/leader"))["id"]
    at = HOSTS.index(leader)
    nodes[at].lose_disk()
    desk.sees("", f"{APP}ferrolite shell {HOSTS[(at + 1) % 3]}:4001 'REPLACE INTO t (rowid, n) VALUES (2, 2)'")
    start(printed, nodes[at], WAYS[at])
    have_sum(desk, nodes[:3], 3)
    grown = desk.sh(f"ferrolite init 'my site' {HOSTS[3]}")
    desk.sh(step(grown, "Copy") + "\n" + step(grown, "Update"))
    start(grown, nodes[3], WAYS[3])
    have_sum(desk, nodes, 3)
    outlives_first_host(desk, nodes[0])
    compose_reads_the_variables(desk)
    print("ok: it survives the loss of its leader, and grows", flush=True)

    desk.start(step(grown, "Monitor"))
    renewed = desk.sh(step(printed, "The certificates"))
    desk.sh(step(renewed, "Update"))
    nodes[1].sh(step(renewed, "Install"))
    desk.sees(desk.sh(f"cat my*/{HOSTS[1]}/node.pem"), f"openssl s_client -connect {HOSTS[1]}:4001")
    certificates_pass(desk, nodes[1:], work)
    for node in nodes:
        to = node.url.removeprefix("https://")
        desk.sees("node ok", f"curl -sS --cacert my*/ca.pem --connect-to '::{to}' https://db.test:4001/readyz")
    desk.sees('"4"]', "curl -s 'localhost:9090/api/v1/query?query=sum(ferrolite_ready)'")
    print("ok: its certificates pass and are renewed, and Prometheus scrapes it", flush=True)

    desk.sees("all writes", ADMIN + "ferrolite backup-now db3:4001")
    for node in nodes:
        node.lose_disk()
    for node, way in zip(nodes, WAYS, strict=True):
        start(printed, node, way)
    for node in nodes[:3]:
        node.sees("so it only joins", "cat log")
    nodes[2].lose_disk()
    nodes[2].sh(step(printed, "Rehearse") + "; mv restored data")
    start(printed, nodes[2], WAYS[2])
    have_sum(desk, nodes, 3)
    print("ok: after the loss of all disks, it waits for the restore of its backup", flush=True)


def once_alone(desk: Machine, nodes: list[Machine]) -> None:
    for node in nodes:
        node.lose_disk()
    printed = desk.sh(f"rm -r my*; ferrolite init -backup s3://bucket/alone?endpoint={STORAGE} 'my site' db1")
    desk.sh(step(printed, "Copy"))
    start(printed, nodes[0], "By hand")
    desk.sees("all writes", ADMIN + "ferrolite shell 'CREATE TABLE IF NOT EXISTS t AS SELECT 7 AS n'; ferrolite backup-now")
    grown = desk.sh(f"ferrolite init 'my site' {HOSTS[1]} db3")
    desk.sh(step(grown, "Copy"))
    for node in nodes[1:3]:
        start(grown, node, "By hand")
    desk.sees("3", ADMIN + """curl -s --cacert my*/ca.pem -u $RQLITE_USER $RQLITE_HOST/nodes | grep -o '"voter":true' | wc -l""")
    have_sum(desk, nodes[:3], 7)
    nodes[0].lose_disk()
    # On another port, the calls of the others do not reach it.
    nodes[0].sees("starts no second one", f"! FERROLITE_RAFT_ADDR=:5002 {step(printed, 'By hand')} 2>&1")
    for flags in ["", "-auto-backup="]:
        nodes[0].lose_disk()
        nodes[0].start(f"ferrolite serve -config db1 {flags} data")
        have_sum(desk, nodes[:3], 7)
        expect("mistaken" not in nodes[0].sh("cat log"), "it has formed a cluster before it joined")
    print("ok: a host that was alone starts no second cluster, even with its old folder", flush=True)


def remedies_of_alarms(desk: Machine, nodes: list[Machine]) -> None:
    """Follows the remedies that differ for a cluster from `init`."""
    first, second, third, spare = nodes
    for node in nodes:
        node.lose_disk()
        node.sh("rm -rf /etc/ferrolite/node")
    printed = desk.sh(f"rm -r my*; ferrolite init 'my site' {' '.join(HOSTS[:3])}")
    desk.sh(step(printed, "Copy"))

    def serve(node: Machine, flags: str = "") -> None:
        node.start(f"ferrolite serve -config {node.id} {flags} data")

    def write(node: Machine, n: int) -> None:
        sql = f"CREATE TABLE IF NOT EXISTS t (n PRIMARY KEY); REPLACE INTO t VALUES ({n})"
        desk.sees("", f"{APP}ferrolite shell {node.url} '{sql}'")

    for node in nodes[:3]:
        serve(node)
    write(first, 1)
    have_sum(desk, nodes[:3], 1)
    for node in nodes[:3]:
        node.kill()
    first.sh("ferrolite recover data")
    serve(second)
    serve(third)
    write(second, 10)
    for node in (second, third):
        os.killpg(node.processes[0].pid, signal.SIGSTOP)
    serve(first)
    write(first, 2)
    for node in (second, third):
        os.killpg(node.processes[0].pid, signal.SIGCONT)
    flags = "-rejoin -join db1:4002"
    desk.sees(flags, ADMIN + "! ferrolite status")
    for node in (second, third):
        node.kill()
    for node in (second, third):
        serve(node, flags)
    have_sum(desk, nodes[:3], 3)
    for node in (second, third):
        node.sh("rm -r data/diverged-*")
    desk.sees("none", ADMIN + "ferrolite status")
    print("ok: the flags in other_history override a folder", flush=True)

    third.kill()
    third.sh(f"cp -a db3 data {spare.home}")
    serve(third)
    write(third, 4)
    have_sum(desk, [third], 7)
    spare.start("ferrolite serve -config db3 data")
    desk.sees("the folder of a new host", ADMIN + "! ferrolite status")
    spare.lose_disk()
    desk.sh(step(desk.sh(f"ferrolite init 'my site' {HOSTS[3]}"), "Copy"))
    serve(spare)
    have_sum(desk, nodes, 7)
    print("ok: after two_processes, the clone joins as a new host", flush=True)

    [update] = re.findall(r"ssh -t db1 '(.*)'", (ROOT / "docs/cluster.md").read_text())
    first.sh(step(printed, "With systemd").splitlines()[0])
    first.sh(f"echo secret >db1/cdc.json; chmod 600 db1/cdc.json; {update}")
    first.sh("setpriv --reuid=ferrolite --regid=ferrolite --clear-groups cat /etc/ferrolite/node/cdc.json")
    print("ok: the node's user can read a file that a remedy adds to the folder", flush=True)


def routine_tasks(desk: Machine, nodes: list[Machine]) -> None:
    """Follows the steps of `ferrolite user` and `ferrolite retire` under load."""
    for node in nodes:
        node.lose_disk()
        node.sh("rm -rf /etc/ferrolite/node")
    printed = desk.sh(f"rm -rf my*; ferrolite init 'my site' {' '.join(HOSTS[:3])}")
    desk.sh(step(printed, "Copy"))
    ways = dict(zip(nodes[:3], WAYS, strict=False))
    for node, way in ways.items():
        start(printed, node, way)
    desk.sees("", APP + "ferrolite shell 'CREATE TABLE IF NOT EXISTS t AS SELECT 0 AS n'")
    have_sum(desk, nodes[:3], 0)
    desk.sh("cp my*/app.env client.env")
    desk.start(LOAD)

    def update_machines(printed: str) -> None:
        desk.sh(step(printed, "Update"))
        [example] = re.findall(r"sudo cp (\S+?)/", printed)
        for node, way in ways.items():
            if way != "By hand":
                node.sh(step(printed, "Install").replace(example, node.id))

    def change_users(command: str) -> str:
        reloads = "grep -c 'users read again' log || true"
        before = {node: int(node.sh(reloads)) for node in ways}
        printed = desk.sh(command)
        update_machines(printed)
        for node, count in before.items():
            node.sees("", f"test $({reloads}) -gt {count}")
        return printed

    def update_clients() -> None:
        desk.sh("cp my*/app.env new.env; mv new.env client.env")
        desk.sees("", APP + 'grep -Fx "$RQLITE_USER $FERROLITE_HOSTS" used')

    def status_of(login: str, path: str) -> str:
        return desk.sh(f". {login}; curl -s -w '%{{http_code}}' -o /dev/null --cacert my*/ca.pem -u $RQLITE_USER $RQLITE_HOST/{path}").strip()

    desk.sh("cp client.env old.env; ferrolite user add 'my site' reports; ferrolite user password 'my site' node")
    changed = change_users("ferrolite user password 'my site' app")
    update_clients()
    change_users(step(changed, "When all clients"))
    found = [status_of("my*/reports.env", path) for path in ("console/", "db/query?q=SELECT+1", "db/execute -d []")]
    found.append(status_of("./old.env", "db/query?q=SELECT+1"))
    expect(found == ["200", "200", "401", "401"], f"the reader and the old password get {found}")

    leader = json.loads(desk.sh(ADMIN + "curl -s --cacert my*/ca.pem -u $RQLITE_USER $RQLITE_HOST/leader"))["id"]
    retired = desk.sh(f"ferrolite retire 'my site' {leader}")
    update_clients()
    desk.sh(step(retired, "Remove"))
    nodes[HOSTS.index(leader)].kill()
    del ways[nodes[HOSTS.index(leader)]]
    update_machines(retired)
    grown = desk.sh(f"ferrolite init 'my site' {HOSTS[3]}")
    desk.sh(step(grown, "Copy"))
    start(grown, nodes[3], "By hand")
    desk.sees("node ok", f"curl -sf --cacert my*/ca.pem {nodes[3].url}/readyz")
    update_clients()
    desk.sh("touch stop")
    desk.sees("", "test ! -e stop")
    requests = desk.sh("cat requests").splitlines()
    failed = [it for it in requests if not it.endswith('"rows_affected":1}]} 200')]
    expect(not failed, f"{len(failed)} of {len(requests)} requests have failed: {failed[:5]}")
    have_sum(desk, [*ways, nodes[3]], len(requests))
    print(f"ok: users, passwords and hosts change, and none of {len(requests)} requests fails", flush=True)


def isolate(world: Path, server: str) -> None:
    """Gives this process its own /etc, /var/lib and environment, and installs the programs where every user can run them."""
    expect(LIBC.unshare(CLONE_NEWNS) == 0, "a mount namespace needs root")
    output("bash", "-ec", f"""mount --make-rprivate /
        mount -t tmpfs none /var/lib
        mkdir /var/lib/{{ferrolite,upper,work}}
        mount -t overlay -o lowerdir=/etc,upperdir=/var/lib/upper,workdir=/var/lib/work none /etc
        mkdir -p /etc/ferrolite
        id ferrolite || useradd --system --user-group ferrolite
        rm -f /etc/resolv.conf
        printf '%s\\n' '127.0.0.1 localhost' '10.88.0.1 db1' '10.88.0.3 db3' >/etc/hosts
        cp -r {ROOT}/packaging/{{container,systemd}} {world}
        cp {server} {world}/container/ferrolite
        chmod -R a+rX {world}""")
    path = f"{world}/container:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, WORLD=str(world), HOME=str(world))
    os.environ.update(AWS_ACCESS_KEY_ID="minioadmin", AWS_SECRET_ACCESS_KEY="minioadmin", AWS_REGION="us-east-1")


def main() -> None:
    options = arguments(__doc__, "first-cluster").parse_args()
    options.work.mkdir(parents=True, exist_ok=True)
    install(options.work, ["Django==5.2.20"], ["@libsql/client@0.18.0"])
    if not (options.work / "conda/bin/python").exists():
        output("micromamba", "create", "-qy", "-p", f"{options.work}/conda", "-c", "conda-forge", "python=3.13")
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as cleanup:
        world = Path(folder)
        isolate(world, options.server)
        desk = Machine(world, "desk", 9, cleanup)
        nodes = [Machine(world, name, number, cleanup) for number, name in enumerate(HOSTS, 1)]
        for node in nodes:
            node.plug_into(desk)
        desk.start("mkdir -p storage/bucket; MINIO_UPDATE=off minio server storage")
        desk.sees("", f"curl -sf {STORAGE}/minio/health/cluster")
        try:
            life_of_a_cluster(desk, nodes, options.work)
            once_alone(desk, nodes)
            remedies_of_alarms(desk, nodes)
            routine_tasks(desk, nodes)
        except Failed:
            print(desk.sh("tail -n 15 ../*/log"))
            raise


if __name__ == "__main__":
    run(main)

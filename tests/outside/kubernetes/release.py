"""A release of the chart in a namespace of its own, as an operator and a client see it."""
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import subprocess
import threading
from pathlib import Path

from pynode import NO_ANSWER, login
from pyscript import ROOT, Failed, expect, output, wait

CHART = "packaging/helm/ferrolite"
OLD_CHART = f"old/{CHART}"
RELEASE_0_7_0 = "bae9ac86"
LIMIT_S = 900
# The pods share a few cores, and no image may be pulled.
SMALL = "--set resources.requests.cpu=10m,image.pullPolicy=Never --set 'extraArgs={-busy-poll=0}'"
# Each scenario has a thread, and this holds the credentials of its client.
client = threading.local()


def manual(heading, language="sh"):
    """The code blocks below a heading of docs/kubernetes.md."""
    section = re.search(rf"^#+ {heading}\n(.*?)(?:^##|\Z)", (ROOT / "docs/kubernetes.md").read_text(), re.MULTILINE | re.DOTALL)[1]
    return re.findall(rf"^```{language}\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)


def users(password, *more):
    """The users that a cluster needs, for a file or for the chart."""
    node = {"username": "node", "password": "k0P", "perms": ["join", "join-read-only", "remove"]}
    return json.dumps([{"username": "admin", "password": password, "perms": ["all"]}, node, *more])


def until(what, probe):
    return wait(what, probe, LIMIT_S, pause_s=2, despite=(Failed, *NO_ANSWER))


def call(address, path, body=None, method=None):
    """One request on a new connection, never repeated. Returns the status and the text."""
    with contextlib.closing(http.client.HTTPConnection(address, 4001, timeout=60)) as connection:
        connection.request(method or ("POST" if body else "GET"), path, body and json.dumps(body), {"Content-Type": "application/json"} | client.headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


@contextlib.contextmanager
def logged_in(headers):
    before, client.headers = client.headers, headers
    try:
        yield
    finally:
        client.headers = before


def is_open(address):
    with logged_in({}):
        return call(address, "/db/query?q=SELECT+1")[0] != 401


def sql(address, statement, path="/db/execute"):
    status, text = call(address, path, [statement])
    expect(status == 200 and '"error"' not in text, f"{statement}: {status} {text}")
    return json.loads(text)["results"][0]


def local_rows(address):
    return [row[0] for row in sql(address, "SELECT n FROM t ORDER BY n", "/db/query?level=none").get("values", [])]


class Release:
    def __init__(self, name, folder, server):
        self.name, self.dir, self.written, self.numbers = name, folder, [], itertools.count()
        (folder / "packaging").symlink_to(ROOT / "packaging")
        (folder / "bin").mkdir()
        (folder / "bin/ferrolite").symlink_to(server)
        config = shutil.copy(os.environ["KUBECONFIG"], folder / "kubeconfig")
        Path(config).chmod(0o600)
        self.env = os.environ | {"KUBECONFIG": str(config), "PATH": f"{folder}/bin:{os.environ['PATH']}"}
        client.headers = {}
        self.sh(f"""
            kubectl create namespace {name}
            kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
            kubectl config set-context --current --namespace {name}
        """)

    def say(self, text):
        print(f"{self.name}: {text}", flush=True)

    def sh(self, script):
        return output("bash", "-euo", "pipefail", "-c", script, cwd=self.dir, env=self.env, timeout=2 * LIMIT_S)

    def get(self, what):
        return json.loads(self.sh(f"kubectl get {what} -o json"))

    def install(self, flags="", chart=CHART):
        """Runs the manual's commands, and returns the chart's notes."""
        commands = manual("Kubernetes")[0].replace("REGISTRY", "localhost").replace("TAG", "1").replace(CHART, chart)
        notes = self.sh(f"{commands.strip()} {SMALL} {flags}")
        if chart == CHART:
            self.log_in()
        self.settle()
        self.create_table()
        return notes

    def unpack_old(self):
        """Puts the packaging of 0.7.0 into old/, and makes the key that it needs."""
        self.sh(f"mkdir old; git -C '{ROOT}' archive {RELEASE_0_7_0} packaging | tar -x -C old")
        self.sh("ferrolite key > cluster.key; kubectl create secret generic ferrolite-key --from-file=cluster.key")

    def install_old(self, flags=""):
        """The chart of 0.7.0, without users. The variable lets the program of the last release run in it."""
        self.unpack_old()
        self.sh("kubectl create configmap old --from-literal=FERROLITE_TRUST_NETWORK=true")
        self.install(f"--set image.tag=old,clusterKey.existingSecret=ferrolite-key,envFrom[0].configMapRef.name=old {flags}", OLD_CHART)

    def log_in(self, password=None):
        password = password or self.sh(manual("Kubernetes")[1])
        client.headers = login("admin", password)
        self.env["RQLITE_USER"] = f"admin:{password}"

    def upgrade(self, flags):
        return self.sh(f"helm upgrade ferrolite {CHART} --reuse-values {flags}")

    def refuses(self, flags, advice):
        try:
            said = self.upgrade(flags)
        except Failed as refusal:
            said = str(refusal)
        expect("UPGRADE FAILED" in said and advice in said, said)

    @contextlib.contextmanager
    def down(self, pod):
        """The finalizer keeps the pod terminating, however slow Helm is."""
        self.sh(f"""kubectl patch pod {pod} -p '{{"metadata": {{"finalizers": ["example.com/hold"]}}}}'; kubectl delete pod {pod} --wait=false""")
        try:
            yield
        finally:
            self.sh(f"""kubectl patch pod {pod} -p '{{"metadata": {{"finalizers": null}}}}'""")

    def all_are_ready(self, count):
        until("all pods are ready", lambda: sum(map(is_ready, self.pods().values())) == count)

    def pods(self):
        return {pod["metadata"]["name"]: pod for pod in self.get("pods")["items"]}

    def processes(self, count):
        """Changes if one of the first voters is replaced or restarted."""
        pods = [self.pods()[f"ferrolite-{number}"] for number in range(count)]
        return [(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["containerID"]) for pod in pods]

    def service(self, name="ferrolite"):
        return self.get(f"service {name}")["spec"]["clusterIP"]

    def settle(self):
        """Waits until all pods are up to date and ready. The StatefulSet's own count includes those that terminate."""
        def is_settled():
            items = self.get("statefulsets,pods")["items"]
            sets, pods = ([item for item in items if item["kind"] == kind] for kind in ("StatefulSet", "Pod"))
            revisions = [it["status"].get("updateRevision") for it in sets]
            return (
                all(it["status"].get("observedGeneration") == it["metadata"]["generation"] for it in sets)
                and len(pods) == sum(it["spec"]["replicas"] for it in sets)
                and all(is_ready(pod) and pod["metadata"]["labels"]["controller-revision-hash"] in revisions for pod in pods)
            )

        until("all pods are ready", is_settled)

    def create_table(self):
        until("a table", lambda: [sql(self.service(), "CREATE TABLE IF NOT EXISTS t(n)")])

    def write(self, address):
        number = next(self.numbers)
        sql(address, f"INSERT INTO t VALUES({number})")
        self.written.append(number)

    def write_some(self):
        self.create_table()
        address = self.service()
        for _ in range(20):
            self.write(address)

    @contextlib.contextmanager
    def writing(self):
        """A client writes through the Service meanwhile, and none of its requests may fail."""
        address, done, errors, before = self.service(), threading.Event(), [], len(self.written)

        def write_on(headers):
            client.headers = headers
            while not done.wait(0.3):
                try:
                    self.write(address)
                except (Failed, *NO_ANSWER) as error:
                    errors.append(repr(error))

        thread = threading.Thread(target=write_on, args=[client.headers], daemon=True)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
        expect(not errors and len(self.written) > before, f"{len(errors)} writes failed: {errors[:5]}")
        self.has_all_writes()

    def has_all_writes(self):
        until("every pod has each acknowledged write once", lambda: all(
            local_rows(pod["status"].get("podIP") or self.service()) == self.written and is_ready(pod) for pod in self.pods().values()
        ))

    def has_voters(self, count):
        until(f"{count} voters", lambda: call(self.service(), "/nodes")[1].count('"voter":true') == count)

    def lose_volumes(self, *numbers):
        pods = [f"ferrolite-{number}" for number in numbers]
        self.sh(f"kubectl delete pvc --wait=false {' '.join('data-' + pod for pod in pods)}; kubectl delete pod {' '.join(pods)}")

    def report(self):
        script = "kubectl get pods,pvc; kubectl get events | tail -n 20; kubectl logs -l app.kubernetes.io/name=ferrolite --prefix --tail 15 --ignore-errors"
        done = subprocess.run(["bash", "-c", script], env=self.env, capture_output=True, text=True, check=False)
        return done.stdout + done.stderr


def is_ready(pod):
    conditions = {it["type"]: it["status"] for it in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

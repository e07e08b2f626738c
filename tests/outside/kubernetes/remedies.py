"""What the chart's messages, its notes and its values advise, each on a release that is already installed."""
import itertools
import json
import re
import subprocess

import pyscript
from pynode import login
from pyscript import expect
from release import CHART, OLD_CHART, SMALL, call, is_open, logged_in, sql, until, users

ON_DELETE = "--set updateStrategy.type=OnDelete"


def with_users(release, text):
    """The flags for these users."""
    (release.dir / "users.yaml").write_text(f'{{"auth": {{"joinAs": "node", "users": {text}}}}}')
    return "-f users.yaml"


def follow_notes(release, notes):
    """Runs the commands of the notes, and returns what they print."""
    commands = re.findall(r"^  (kubectl .*)", notes, re.MULTILINE)
    forward = next(it for it in commands if "port-forward" in it)
    said = release.sh("\n".join(it for it in commands if it != forward))
    with subprocess.Popen(forward.split(), env=release.env, stdout=subprocess.DEVNULL) as process:
        try:
            until("the forwarded port", lambda: call("127.0.0.1", "/readyz")[0] == 200)
        finally:
            process.terminate()
    return said


def own_users(release):
    """From the generated user to users with roles, through a mistake in them, and then to none."""
    release.install("--set auth.generate=true")
    password, address = release.env["RQLITE_USER"].removeprefix("admin:"), release.service()
    pump = {"username": "pump", "password": "r4T", "roles": ["sensor"], "expires": "2099-06-30", "transaction_mode": "exclusive"}
    entries = [{"role": "sensor", "tables": {"readings": ["insert"]}}, {"role": "guest", "tables": {"readings": ["read"]}}, {"username": "*", "roles": ["guest"]}]
    good = users(password, pump, *entries)
    with release.writing():
        release.refuses(with_users(release, good), "set auth.generate=false")
        release.upgrade("-f users.yaml --set auth.generate=false")
        release.settle()
        sql(address, "CREATE TABLE readings(n)")
        with logged_in(login("pump", "r4T")):
            sql(address, "INSERT INTO readings VALUES(7)")
            expect("permission denied" in call(address, "/db/execute", ["DELETE FROM t"])[1], "the role does not limit its user")
        with logged_in({}):
            expect(sql(address, "SELECT n FROM readings", "/db/query")["values"] == [[7]], "everybody's role is lost")
        release.say("it has roles")

        release.refuses(with_users(release, good.replace("expires", "expire")), "invalid propertyName 'expire'")
        release.upgrade(with_users(release, good.replace('["sensor"]', '["sensr"]')))
        until("the alarm", lambda: re.search(r"there is no role\W+sensr", call(address, "/status")[1]))
        release.upgrade(f"{with_users(release, good)} --set trustNetwork=true")
        release.settle()
        release.upgrade("--set-json 'auth.users=[]'")
        release.settle()
    with logged_in({}):
        release.write_some()


def on_delete(release):
    """The old release has a voter down, and gets a new image and users through OnDelete. Then rolling updates work again."""
    release.install_old()
    release.log_in("gW3")
    flags = f"--set image.tag=2 --set-json 'envFrom=[]' {with_users(release, users('gW3'))}"
    with release.writing():
        before = release.processes(3)
        with release.down("ferrolite-0"):
            release.refuses(flags, "set updateStrategy.type=OnDelete")
            notes = release.upgrade(f"{flags} {ON_DELETE}")
        release.all_are_ready(3)
        expect(release.processes(3)[1:] == before[1:], "OnDelete has replaced a pod")
        for pod in ("ferrolite-1", "ferrolite-2"):
            release.sh(f"kubectl delete pod {pod}")
            release.all_are_ready(3)
        release.settle()
        expect(not is_open(release.service()), "a stranger can read")
        expect("ferrolite-2" in follow_notes(release, notes), "the notes show no pods")
        release.say("all pods are replaced")

        before = release.processes(3)
        notes = release.upgrade("--set updateStrategy.type=RollingUpdate")
        follow_notes(release, notes)
        expect(release.processes(3) == before, "the strategy has replaced a pod")
        release.sh("kubectl rollout restart statefulset/ferrolite")
        release.settle()
        expect(not set(release.processes(3)) & set(before), "a pod was not restarted")


def strategies(release):
    """OnDelete comes and goes, from each chart and with each way to apply it. No pod needs to run for that."""
    release.unpack_old()
    idle = "--set clusterKey.existingSecret=ferrolite-key,replicas=1,readReplicas=1,persistence.storageClass=none,nodeSelector.machine=none"

    def has(kind):
        found = [it["spec"]["updateStrategy"] for it in release.get("statefulsets")["items"]]
        expect([(it["type"], it.get("rollingUpdate", {}).get("partition", 0)) for it in found] == [(kind, 0)] * 2, f"not {kind}: {found}")

    # Helm 3 has only the second way.
    for chart, server_side in itertools.product((OLD_CHART, CHART), ("true", "false")):
        release.sh(f"helm install ferrolite {chart} {idle} --server-side={server_side}")
        release.upgrade(f"{ON_DELETE},trustNetwork=true")
        has("OnDelete")
        for revision, kind in [(1, "RollingUpdate"), (2, "OnDelete")]:
            release.sh(f"helm rollback ferrolite {revision}")
            has(kind)
        release.upgrade("--set updateStrategy.type=RollingUpdate,updateStrategy.rollingUpdate.partition=1")
        release.upgrade(ON_DELETE)
        has("OnDelete")
        release.sh("helm uninstall ferrolite --wait")
    for chart in (OLD_CHART, CHART):
        template = f"helm template ferrolite {idle}"
        release.sh(f"{template} {chart} | kubectl apply -f -; {template} {CHART} {ON_DELETE} | kubectl apply -f -")
        has("OnDelete")
        release.sh("kubectl delete statefulsets --all")


def settings(release):
    """One voter keeps its key and its data while its Secrets and other values change."""
    release.install("--set replicas=1")
    release.write_some()
    generated = release.get("secret ferrolite-generated")["data"]
    release.sh(f"helm uninstall ferrolite --wait; helm install ferrolite {CHART} {SMALL} --set image.repository=localhost/ferrolite,image.tag=1,replicas=1")
    release.settle()
    release.has_all_writes()
    release.refuses("--set persistence.size=20Gi", "updates to statefulset spec")

    before = release.processes(1)
    for section in ("clusterKey", "auth"):
        release.upgrade(f"--set {section}.existingSecret=ferrolite-generated")
    rendered = release.sh(f"helm get values ferrolite -o yaml | helm template ferrolite {CHART} -f -")
    checksum = release.pods()["ferrolite-0"]["metadata"]["annotations"]["checksum/pod"]
    expect("kind: Secret" not in rendered and checksum in rendered, "`helm template` would change the release")
    release.settle()
    expect(release.get("secret ferrolite-generated")["data"] == generated and release.processes(1) == before, "naming the Secret has changed something")
    release.say("it works without Helm's lookups")

    release.sh(r"kubectl get secret ferrolite-generated -o jsonpath='{.data.cluster\.key}' | base64 -d > cluster.key")
    release.refuses("--set-file clusterKey.value=cluster.key", "pass that with -f instead")
    values = json.loads(release.sh("helm get values ferrolite -o json"))
    (release.dir / "values.yaml").write_text(json.dumps(values | {"clusterKey": {}, "auth": {}}))
    release.sh(f"helm upgrade ferrolite {CHART} -f values.yaml --set-file clusterKey.value=cluster.key --set trustNetwork=true")
    release.settle()
    more = {
        "auth": {"generate": False},
        "shutdownDelaySeconds": 0,
        "livenessProbe": {"tcpSocket": {"port": "api"}},
        "startupProbe": {"periodSeconds": 2, "failureThreshold": 100},
        "service": {"ipFamilyPolicy": "PreferDualStack"},
        "resources": {"limits": {"memory": "1Gi"}},
    }
    (release.dir / "more.yaml").write_text(json.dumps(more))
    release.upgrade("-f more.yaml")
    release.settle()
    release.has_all_writes()
    expect(is_open(release.service()), "the generated user is still there")

    follow = f"follow.urls[0]=http://ferrolite.{release.name}:4001,trustNetwork=true,replicas=1,image.repository=localhost/ferrolite,image.tag=1"
    release.sh(f"helm install edge {CHART} {SMALL} --set '{follow}'")
    release.settle()
    release.has_all_writes()
    release.sh("helm uninstall edge --wait")

    release.sh(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -addext subjectAltName=IP:{release.service()} -keyout tls.key -out tls.crt
        kubectl create secret tls tls --key tls.key --cert tls.crt
    """)
    release.upgrade("--set tls.existingSecret=tls")
    release.settle()
    query = f"https://{release.service()}:4001/db/query?q=SELECT+count(*)+FROM+t"
    until("HTTPS", lambda: f"[[{len(release.written)}]]" in pyscript.output("curl", "-sS", "--cacert", str(release.dir / "tls.crt"), query))


SCENARIOS = (own_users, on_delete, settings, strategies)

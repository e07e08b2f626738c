#!/usr/bin/env python3
"""The Helm chart and the manual's steps on a real Kubernetes. `.ci/full kubernetes` runs this through with_cluster.sh."""
import json
import os
import sys
import tempfile
import time
import traceback
from multiprocessing.pool import ThreadPool
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import pyscript
from pyscript import ROOT, Failed, expect
from release import CHART, Release, call, client, is_ready, local_rows, manual, until

RELEASE_0_7_0 = "bae9ac86"
BACKUPS = "Back up and restore in Kubernetes"
NODE = "10.200.0.1"
S3_USER, S3_SECRET = "ferrolite", "not-a-secret"


def upgrade(release):
    """From the chart of 0.7.0 without users, then to generated users, and then to five voters and back."""
    release.sh(f"mkdir old; git -C '{ROOT}' archive {RELEASE_0_7_0} packaging/helm | tar -x -C old")
    release.sh("ferrolite key > cluster.key; kubectl create secret generic ferrolite-key --from-file=cluster.key")
    # Both images have the current program, which must act as that of 0.7.0 at first.
    as_old = """--set-json 'envFrom=[{"configMapRef": {"name": "old"}}]'"""
    release.sh("kubectl create configmap old --from-literal=FERROLITE_TRUST_NETWORK=true")
    release.install(f"--set readReplicas=1,clusterKey.existingSecret=ferrolite-key {as_old}", chart=f"old/{CHART}")
    try:
        said = release.upgrade("--set image.tag=2")
    except Failed as refusal:
        said = str(refusal)
    expect("this release has no users" in said, said)
    with release.writing():
        release.upgrade("--set image.tag=2,trustNetwork=true --set-json 'envFrom=[]'")
        release.settle()
    release.say("the chart of 0.7.0 is upgraded")

    release.upgrade("--set trustNetwork=false,auth.generate=true")
    release.log_in()
    release.settle()
    release.has_all_writes()
    admin, client.headers = client.headers, {}
    expect(call(release.service(), "/db/query?q=SELECT+1")[0] == 401, "a stranger can read")
    client.headers = admin
    release.say("it has users")

    before = release.processes(3)
    with release.writing():
        release.upgrade("--set replicas=5")
        release.settle()
        release.has_voters(5)
    for number in (4, 3):
        until("the removal", lambda number=number: call(release.service(), "/remove", {"id": f"ferrolite-{number}"}, "DELETE")[0] in (200, 404))
    release.upgrade("--set replicas=3")
    release.settle()
    release.has_voters(3)
    release.write_some()
    release.has_all_writes()
    expect(release.processes(3) == before, "a change of `replicas` has restarted a voter")


def guard(release):
    """Only an upgrade that would end the quorum is refused."""
    release.install()
    with release.writing():
        release.upgrade("--set image.tag=mistyped")
        until("a pod without an image", lambda: "ErrImageNeverPull" in json.dumps(release.pods().get("ferrolite-2")))
        release.upgrade("--set image.tag=2")
        release.settle()
        release.say("the corrected tag is rolled out")

        # The finalizer keeps the pod terminating, however slow Helm is.
        release.sh("""kubectl patch pod ferrolite-0 -p '{"metadata": {"finalizers": ["example.com/hold"]}}'""")
        release.sh("kubectl delete pod ferrolite-0 --wait=false")
        try:
            said = release.upgrade("--set image.tag=1")
        except Failed as refusal:
            said = str(refusal)
        expect("ferrolite-0 is not ready, which loses the quorum" in said, said)
        # This one restarts no pod.
        release.upgrade("--set service.annotations.team=shop")
        release.sh("""kubectl patch pod ferrolite-0 -p '{"metadata": {"finalizers": null}}'""")
        release.settle()


def quorum(release):
    """Two of three volumes are lost. The read Service goes on, and the manual's steps bring the cluster back."""
    release.install("--set readReplicas=1")
    release.write_some()
    release.has_all_writes()
    reads = release.service("ferrolite-read")
    release.lose_volumes(0, 2)
    until("the loss of the quorum", lambda: not is_ready(release.pods()["ferrolite-1"]))
    # Twice the time after which failed probes take a pod out of its Service.
    for _ in range(30):
        expect(local_rows(reads) == release.written, "the read Service lacks rows")
        time.sleep(1)
    expect(call(reads, "/readyz")[0] == 503, "the read replica still has a leader")
    release.say("the read Service answers without a quorum")

    said = release.sh("".join(manual("Recover a quorum in Kubernetes")))
    expect("log ends" in said and "node ferrolite-1 begins a new cluster" in said, said)
    release.settle()
    release.has_voters(3)
    release.write_some()
    release.has_all_writes()


def with_backups(release):
    """Writes the manual's values, with a prefix of this release's own."""
    (release.dir / "values.yaml").write_text(manual(BACKUPS, "yaml")[0].replace("path: shop", f"path: {release.name}"))
    variables = {"AWS_ACCESS_KEY_ID": S3_USER, "AWS_SECRET_ACCESS_KEY": S3_SECRET, "AWS_ENDPOINT_URL": f"http://{NODE}:9000"}
    release.sh("kubectl create secret generic s3-credentials " + " ".join(f"--from-literal={name}={value}" for name, value in variables.items()))


def back_up_and_lose_all(release):
    release.write_some()
    release.sh(f"ferrolite backup-now {release.service()}:4001")
    release.lose_volumes(0, 1, 2)
    until("new voters", lambda: sum(is_ready(pod) for name, pod in release.pods().items() if "read" not in name) == 3)


def restore(release):
    """With the manual's values, the data comes back by itself each time that all volumes are lost."""
    with_backups(release)
    release.install("-f values.yaml --set readReplicas=1")
    for _ in range(2):
        back_up_and_lose_all(release)
        expect(until("a read", lambda: local_rows(release.service())) == release.written, "the restore lacks rows")
        until("the old read replica leaves its Service", lambda: not is_ready(release.pods()["ferrolite-read-0"]))
        release.sh(manual(BACKUPS)[0])
        release.settle()
        release.has_all_writes()
        release.say("restored")


def late_restore(release):
    """Without `restore`, pods that have lost all volumes wait. The manual's steps then restore the cluster."""
    with_backups(release)
    release.install("-f values.yaml --set restore.config=null")
    release.write_some()
    release.sh(f"ferrolite backup-now {release.service()}:4001")
    release.lose_volumes(0, 1, 2)
    logs = "kubectl logs -l app.kubernetes.io/name=ferrolite --tail -1 --ignore-errors || true"
    until("three voters that wait", lambda: release.sh(logs).count("so it only joins") >= 3)
    expect(not any(is_ready(pod) for pod in release.pods().values()), "an empty cluster has formed")

    release.sh(manual(BACKUPS)[1])
    release.settle()
    release.has_all_writes()
    back_up_and_lose_all(release)
    release.has_all_writes()


SCENARIOS = {scenario.__name__: scenario for scenario in (upgrade, late_restore, quorum, guard, restore)}


def play(name, work, server):
    began = time.monotonic()
    (work / name).mkdir()
    release = Release(name.replace("_", "-"), work / name, server)
    try:
        SCENARIOS[name](release)
        release.say(f"passed in {time.monotonic() - began:.0f} s")
        return True
    except Exception:  # noqa: BLE001 (the other scenarios go on)
        release.say(f"FAILED\n{traceback.format_exc()}{release.report()}")
        return False
    finally:
        release.sh(f"kubectl delete namespace {release.name} --wait=false")


def main():
    parser = pyscript.arguments(__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)}; default: all")
    args = parser.parse_args()
    expect(set(args.scenarios) <= set(SCENARIOS), f"the scenarios are {', '.join(SCENARIOS)}")
    # Anywhere else, kubectl could reach a cluster that matters.
    expect(f"https://{NODE}:6443" in pyscript.output("kubectl", "config", "view", "--minify"), "run this through with_cluster.sh")
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        (work / "s3/my-backups").mkdir(parents=True)
        minio = ["minio", "server", "--address", f"{NODE}:9000", str(work / "s3")]
        env = os.environ | {"MINIO_ROOT_USER": S3_USER, "MINIO_ROOT_PASSWORD": S3_SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        with pyscript.serving(minio, work / "minio.log", NODE, 9000, env=env), ThreadPool(2) as pool:
            passed = pool.map(lambda name: play(name, work, args.server), args.scenarios or list(SCENARIOS), chunksize=1)
    pyscript.conclude(passed)


if __name__ == "__main__":
    pyscript.run(main)

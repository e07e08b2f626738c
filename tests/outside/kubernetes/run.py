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
import remedies
from pyscript import ROOT, expect
from release import Release, call, is_open, is_ready, local_rows, manual, until, users

BACKUPS = "Back up and restore in Kubernetes"
NODE = "10.200.0.1"
S3_USER, S3_SECRET = "ferrolite", "not-a-secret"


def upgrade(release):
    """From the last release in the chart of 0.7.0, without users, then to generated users, and then to five voters, back, and up again."""
    release.install_old("--set readReplicas=1")
    release.refuses("--reset-values", "set clusterKey as before, or pass --reuse-values")
    release.refuses("--set image.tag=2", "this release has no users")
    with release.writing():
        release.upgrade("--set image.tag=2,trustNetwork=true --set-json 'envFrom=[]'")
        release.settle()
    release.say("the last release is upgraded")

    release.upgrade("--set trustNetwork=false,auth.generate=true")
    release.log_in()
    release.settle()
    release.has_all_writes()
    expect(not is_open(release.service()), "a stranger can read")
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
    release.sh("kubectl delete pvc data-ferrolite-3 data-ferrolite-4")
    with release.writing():
        release.upgrade("--set replicas=4")
        release.settle()
        release.has_voters(4)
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

        with release.down("ferrolite-0"):
            release.refuses("--set image.tag=1", "ferrolite-0 is not ready, which loses the quorum")
            # This one restarts no pod.
            release.upgrade("--set service.annotations.team=shop")
        release.settle()

    with release.down("ferrolite-0"):
        release.upgrade("--set image.tag=1,allowDegradedUpgrade=true")
        until("the second voter stops", lambda: "ferrolite:1" in json.dumps(release.pods().get("ferrolite-2")))
    release.settle()
    release.write_some()
    release.has_all_writes()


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

    recover(release)


def recover(release, instead_of_helm=None):
    *steps, helm = "".join(manual("Recover a quorum in Kubernetes")).splitlines()
    said = release.sh("\n".join([*steps, instead_of_helm or helm]))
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
        reader = release.pods()["ferrolite-read-0"]["status"]["podIP"]
        status, dump = call(reader, "/db/backup?noleader&fmt=sql")
        expect(status == 200 and dump.count("INSERT INTO") == len(release.written), f"the old read replica cannot be saved: {status} {dump}")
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


def plain(release):
    """Without Helm: from the manifest of 0.7.0 to that with users and backups, which then restores, recovers and grows."""
    def apply(manifest, tag):
        variables = "".join(f"            - {{name: FERROLITE_{it}}}\n" for it in ["BUSY_POLL, value: '0'", *["TRUST_NETWORK, value: 'true'"] * (tag == "old")])
        manifest = manifest.replace("ferrolite:latest", f"localhost/ferrolite:{tag}").replace("cpu: 100m", "cpu: 10m").replace(" env:\n", f" env:\n{variables}")
        (release.dir / "manifest.yaml").write_text(manifest)
        release.sh("kubectl apply -f manifest.yaml")
        release.settle()

    release.unpack_old()
    apply((release.dir / "old/packaging/kubernetes/cluster.yaml").read_text(), "old")
    release.create_table()
    (release.dir / "users.json").write_text(users("gW3", {"username": "*", "perms": ["ready"]}))
    place = {"endpoint": f"http://{NODE}:9000", "access_key_id": S3_USER, "secret_access_key": S3_SECRET, "force_path_style": True}
    place |= {"region": "eu-central-1", "bucket": "my-backups", "path": release.name}
    (release.dir / "backup.json").write_text(json.dumps({"version": 1, "type": "s3", "continuous": True, "continue_if_missing": True, "sub": place}))
    release.sh(f"{manual('Without Helm')[0].splitlines()[-1]}; kubectl create secret generic ferrolite-backup --from-file=backup.json")
    release.log_in("gW3")
    backs_up = "            - -auto-backup=/etc/ferrolite/backup.json\n"
    manifest = (ROOT / "packaging/kubernetes/cluster-with-replicas-and-backups.yaml").read_text()
    manifest = manifest.replace(backs_up, backs_up + backs_up.replace("auto-backup", "auto-restore"))
    with release.writing():
        apply(manifest, "1")
    expect(not is_open(release.service()), "a stranger can read")
    release.say("the last release is upgraded")

    back_up_and_lose_all(release)
    release.sh(manual(BACKUPS)[0])
    release.settle()
    release.has_all_writes()
    release.say("restored")

    release.lose_volumes(0, 2)
    recover(release, "kubectl apply -f manifest.yaml")
    with release.writing():
        apply(manifest.replace("replicas: 3", "replicas: 4").replace('replicas: "3"', 'replicas: "4"'), "1")
        release.has_voters(4)


# The longest come first.
SCENARIOS = {it.__name__: it for it in (upgrade, plain, *remedies.SCENARIOS, guard, late_restore, quorum, restore)}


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
    parser.add_argument("--jobs", type=int, default=3, help="how many run at once")
    args = parser.parse_args()
    expect(set(args.scenarios) <= set(SCENARIOS), f"the scenarios are {', '.join(SCENARIOS)}")
    # Anywhere else, kubectl could reach a cluster that matters.
    expect(f"https://{NODE}:6443" in pyscript.output("kubectl", "config", "view", "--minify"), "run this through with_cluster.sh")
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        (work / "s3/my-backups").mkdir(parents=True)
        minio = ["minio", "server", "--address", f"{NODE}:9000", str(work / "s3")]
        env = os.environ | {"MINIO_ROOT_USER": S3_USER, "MINIO_ROOT_PASSWORD": S3_SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        with pyscript.serving(minio, work / "minio.log", NODE, 9000, env=env), ThreadPool(args.jobs) as pool:
            passed = pool.map(lambda name: play(name, work, args.server), args.scenarios or list(SCENARIOS), chunksize=1)
    pyscript.conclude(passed)


if __name__ == "__main__":
    pyscript.run(main)

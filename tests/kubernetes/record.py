#!/usr/bin/env python3
"""`tests/kubernetes/local-cluster/in tests/kubernetes/record.py CHART TAG FOLDER`: records what a release stores on Kubernetes.

It needs an empty local Kubernetes that has the release's image as `local/holdfast:TAG`, and leaves its clusters there.
`tests/fixtures/README.md` describes the files.
"""

import json
import subprocess
import sys
import tarfile
import urllib.request
from pathlib import Path
from typing import Any

# The membership stores DNS names, so the test that opens the volumes uses the same namespace and name.
NAMESPACE = "upgrade"
CLUSTER = "kept"
STORAGE = {"storage": {"size": "1Gi"}}
OPEN = {"security": {"mode": "Open"}, **STORAGE}
SECURITY = {"mode": "Enforced", "clientCertificates": True}
TOKEN = {"name": "primary-keys", "key": "admin-token"}
STANDBY = {"endpoints": [f"http://primary.{NAMESPACE}.svc:7700"], "tokenSecretRef": TOKEN, "replicas": 1}
BUCKET = {"url": "s3://backups/kept", "endpoint": f"http://s3.{NAMESPACE}.svc", "credentialsSecretRef": {"name": "s3"}}
SCHEDULE = {"schedule": "0 3 29 2 *", "timeZone": "Europe/Paris", "s3": BUCKET, "retention": {"keep": 14}}
# The kind, name and spec of each resource, and the condition to wait for.
RESOURCES: list[tuple[str, str, dict[str, Any], str]] = [
    ("HoldfastCluster", CLUSTER, {"replicas": 3, "retention": {"versions": 5000}, **OPEN}, "Ready"),
    ("HoldfastCluster", "secured", {"replicas": 1, "security": SECURITY, "etcd": {"enabled": True}, **STORAGE}, "Ready"),
    ("HoldfastCluster", "primary", {"replicas": 1, **OPEN}, "Ready"),
    ("HoldfastCluster", "standby", {"replicas": 1, "standby": STANDBY, **OPEN}, "Following"),
    ("HoldfastConfig", "color", {"clusterRef": CLUSTER, "key": "app/color", "value": "green"}, "Ready"),
    ("HoldfastAccess", "jobs", {"clusterRef": "secured", "role": "user", "certificate": {"secretName": "jobs"}}, "Ready"),
    ("HoldfastBackup", "monday", {"clusterRef": CLUSTER, "claimName": "backups"}, "Ready"),
    ("HoldfastBackupSchedule", "rarely", {"clusterRef": CLUSTER, **SCHEDULE}, "Ready"),
]
PVC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def kubectl(*args: str, text: str = "") -> str:
    command = ["kubectl", "--namespace", NAMESPACE, *args]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def get(*names: str) -> Any:
    return json.loads(kubectl("get", *names, "--output=json"))


def create(version: str, kind: str, name: str, spec: dict[str, Any]) -> None:
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    kubectl("create", "--filename=-", text=json.dumps(manifest))


def hold_lock() -> int:
    """Acquires a lock for an hour, and returns its fencing token."""
    url = f"http://{get('service', CLUSTER)['spec']['clusterIP']}:7700/v1/namespaces/default/locks/job/claims/own"
    request = urllib.request.Request(url, b'{"ttl_ms": 3600000}', {"Content-Type": "application/json"}, method="PUT")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return int(json.load(response)["fencing_token"])


def without_ballast(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out the reserve for a full disk and the text logs of RocksDB."""
    name = Path(entry.name).name
    return None if name in ("reserve", "LOG") or name.startswith("LOG.old") else entry


def main() -> None:
    chart, tag, folder = sys.argv[1], sys.argv[2], Path(sys.argv[3])
    image = f"--set=image.repository=local/holdfast,image.tag={tag},image.pullPolicy=IfNotPresent"
    subprocess.run(["helm", "install", "holdfast", chart, "-n", NAMESPACE, "--create-namespace", "--wait", image], check=True)
    create("v1", "PersistentVolumeClaim", "backups", PVC)
    for kind, name, spec, condition in RESOURCES:
        create("holdfast.dev/v1alpha1", kind, name, spec)
        kubectl("wait", f"{kind}/{name}", f"--for=condition={condition}", "--timeout=5m")
    token = hold_lock()
    resources = [get(kind, name) for kind, name, _, _ in RESOURCES]
    (folder / "resources.json").write_text(json.dumps(resources, indent=1) + "\n")

    kubectl("patch", "HoldfastCluster", CLUSTER, "--type=merge", '--patch={"spec": {"hibernate": true}}')
    kubectl("wait", f"HoldfastCluster/{CLUSTER}", "--for=jsonpath={.status.phase}=Hibernated", "--timeout=5m")
    claims = []
    with tarfile.open(folder / "volumes.tar.gz", "w:gz") as archive:
        for pvc in get("pvc", f"--selector=holdfast.dev/cluster={CLUSTER}")["items"]:
            name, labels, annotations = (pvc["metadata"][field] for field in ("name", "labels", "annotations"))
            own = {key: value for key, value in annotations.items() if key.startswith("holdfast.dev/")}
            claims.append({"name": name, "labels": labels, "annotations": own})
            volume = Path(get("pv", pvc["spec"]["volumeName"])["spec"]["hostPath"]["path"])
            archive.add(volume / "data", f"{name}/data", filter=without_ballast)
    (folder / "volumes.json").write_text(json.dumps({"claims": claims, "fencing_token": token}, indent=1) + "\n")


if __name__ == "__main__":
    main()

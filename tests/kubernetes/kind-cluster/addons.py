"""Stands in for kindnetd and the local-path provisioner, which no package has. One runs on every node.

Network: as kindnetd, the ptp plugin and a route to the pods of every other node. Unlike it, no NetworkPolicy is enforced.
Volumes: as local-path, a directory of mode 0777 on the node that the scheduler chose, bound to its host name, which cannot grow.
"""

import json
import os
import shutil
import ssl
import subprocess
import time
import urllib.request

NODE, API = os.environ["NODE"], "https://" + os.environ["CONTROL_PLANE_ENDPOINT"]
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount/"
CONTEXT = ssl.create_default_context(cafile=ACCOUNT + "ca.crt")
PROVISIONER, DATA = "rancher.io/local-path", "/var/local-path-provisioner"
routed = {}


def call(method, path, body=None):
    with open(ACCOUNT + "token") as token:
        headers = {"Authorization": "Bearer " + token.read(), "Content-Type": "application/json"}
    request = urllib.request.Request(f"{API}/api/v1/{path}", body and json.dumps(body).encode(), headers, method=method)
    with urllib.request.urlopen(request, context=CONTEXT, timeout=10) as reply:
        return json.load(reply)


def network():
    for node in call("GET", "nodes?resourceVersion=0")["items"]:
        pods = node["spec"].get("podCIDR")
        address = next((a["address"] for a in node["status"].get("addresses", []) if a["type"] == "InternalIP"), None)
        if not pods or not address or routed.get(pods) == address:
            continue
        if node["metadata"]["name"] == NODE:
            ipam = {"type": "host-local", "dataDir": "/run/cni-ipam-state", "ranges": [[{"subnet": pods}]], "routes": [{"dst": "0.0.0.0/0"}]}
            plugins = [{"type": "ptp", "ipam": ipam}, {"type": "portmap", "capabilities": {"portMappings": True}}]
            with open("/etc/cni/net.d/partial", "w") as out:
                json.dump({"cniVersion": "0.3.1", "name": "pods", "plugins": plugins}, out)
            os.rename(out.name, "/etc/cni/net.d/10-pods.conflist")
        else:
            subprocess.run(["ip", "route", "replace", pods, "via", address], check=True)
        routed[pods] = address


def volumes():
    known = {pv["metadata"]["name"]: pv for pv in call("GET", "persistentvolumes?resourceVersion=0")["items"]}
    for name, pv in known.items():
        mine = pv["metadata"].get("annotations", {}).get("local.path.provisioner/selected-node") == NODE
        if mine and pv["status"].get("phase") == "Released" and pv["spec"]["persistentVolumeReclaimPolicy"] == "Delete":
            shutil.rmtree(f"{DATA}/{name}", ignore_errors=True)
            call("DELETE", "persistentvolumes/" + name)
    for claim in call("GET", "persistentvolumeclaims?resourceVersion=0")["items"]:
        meta, spec = claim["metadata"], claim["spec"]
        notes, name = meta.get("annotations", {}), "pvc-" + meta["uid"]
        wanted = notes.get("volume.kubernetes.io/storage-provisioner"), notes.get("volume.kubernetes.io/selected-node")
        if wanted != (PROVISIONER, NODE) or spec.get("volumeName") or name in known:
            continue
        os.makedirs(f"{DATA}/{name}", exist_ok=True)
        os.chmod(f"{DATA}/{name}", 0o777)
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}
        call("POST", "persistentvolumes", {
            "metadata": {"name": name, "annotations": {
                "pv.kubernetes.io/provisioned-by": PROVISIONER, "local.path.provisioner/selected-node": NODE}},
            "spec": {
                "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"],
                "storageClassName": spec["storageClassName"], "persistentVolumeReclaimPolicy": "Delete",
                "hostPath": {"path": f"{DATA}/{name}", "type": "DirectoryOrCreate"},
                "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **{k: meta[k] for k in ("namespace", "name", "uid")}},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}}})


while True:
    for step in (network, volumes):
        try:
            step()
        except (OSError, KeyError, ValueError, subprocess.SubprocessError) as error:
            print(step.__name__, error, flush=True)
    time.sleep(2)

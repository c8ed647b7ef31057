"""Start a Kubernetes cluster whose only machine is the guest, and inspect its pods.

The control plane and DNS need no privileges, so they run on the host.
"""

import json
import secrets
from pathlib import Path
from typing import Any

from scripts.check_deployment import guest
from scripts.check_deployment.shell import CheckError, run, spawn, succeeds, wait_for

VOLUME_COUNT = 10

_CONTROLLERS = (
    "statefulset,disruption,endpointslice,serviceaccount,persistentvolume-binder,pvc-protection,garbagecollector"
)
_STORAGE_CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
"""
_VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-NUMBER}
spec:
  storageClassName: local
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /volumes/NUMBER}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]
"""


def start_control_plane() -> None:
    """Start an empty cluster that enforces the `restricted` Pod Security Standard."""
    _create_credentials()
    run("rm -rf etcd")
    spawn("etcd", "etcd --data-dir etcd --unsafe-no-fsync")
    spawn(
        "apiserver",
        f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {guest.HOST_ADDRESS}
        --token-auth-file tokens.csv --tls-cert-file server.crt --tls-private-key-file server.key
        --service-account-key-file server.pub --service-account-signing-key-file server.key
        --service-account-issuer https://check --service-cluster-ip-range 10.10.0.0/24
        --kubelet-preferred-address-types InternalIP --disable-admission-plugins TaintNodesByCondition""",
    )
    label = "kubectl label namespace default pod-security.kubernetes.io/enforce=restricted"
    wait_for("the API server", lambda: succeeds(label))
    options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    spawn("controllers", f"kube-controller-manager {options} --controllers {_CONTROLLERS}")
    spawn("scheduler", f"kube-scheduler {options}")
    Path("Corefile").write_text(". {\n  kubernetes cluster.local {\n    kubeconfig kubeconfig check\n  }\n}\n")
    spawn("coredns", "coredns")


def _create_credentials() -> None:
    token = secrets.token_hex(16)
    Path("tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    run(f"""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout server.key -out server.crt \
            -subj /CN=check -addext subjectAltName=IP:127.0.0.1,IP:{guest.HOST_ADDRESS}
        openssl pkey -in server.key -pubout -out server.pub
        kubectl config set-cluster check --server https://127.0.0.1:6443 --certificate-authority server.crt
        kubectl config set-credentials admin --token {token}
        kubectl config set-context check --cluster check --user admin
        kubectl config use-context check
    """)


def start_kubelet() -> None:
    """Give the guest its images and volumes, and let it join the cluster."""
    guest.run("systemctl enable --now containerd")
    for name in ("pause", "sequencer", "next-release", "geth"):
        guest.run(f"ctr --namespace k8s.io images import /images/{name}.tar")
    run("kubectl apply --filename -", _STORAGE_CLASS)
    for number in range(VOLUME_COUNT):
        guest.run(f"mkdir -p /volumes/{number}")
        run("kubectl apply --filename -", _VOLUME.replace("NUMBER", str(number)))
    run(f"cp server.crt server.key kubeconfig {guest.MOUNT_POINT}/etc/")
    guest.run(f"sed -i s/127.0.0.1/{guest.HOST_ADDRESS}/ /etc/kubeconfig")
    guest.run("systemctl enable --now kubelet kube-proxy; sync")
    wait_for("the kubelet", lambda: succeeds("kubectl wait node/guest --for condition=Ready"))


def read(resource: str) -> Any:
    """Return an object such as `pod/NAME`, or a list such as `pods`, as the API server has it."""
    return json.loads(run(f"kubectl get {resource} --output json"))


def get_container_ids() -> dict[str, str]:
    """Return the id of each pod's main container, which changes at every restart."""
    return {
        pod["metadata"]["name"]: _get_statuses(pod).get("node", {}).get("containerID") for pod in read("pods")["items"]
    }


def _get_statuses(pod: Any) -> dict[str, Any]:
    statuses = pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", [])
    return {status["name"]: status for status in statuses}


def has_exited_with(pod: str, exit_code: int) -> bool:
    """Return whether the previous run of one of a pod's containers has ended with this code."""
    statuses = _get_statuses(read(f"pod/{pod}")).values()
    return any(status["lastState"].get("terminated", {}).get("exitCode") == exit_code for status in statuses)


def wait_until_ready() -> None:
    """Wait until every StatefulSet has finished its rollout and has all of its pods ready."""

    def are_all_ready() -> bool:
        stateful_sets = read("statefulsets")["items"]
        pods = [pod for pod in read("pods")["items"] if "deletionTimestamp" not in pod["metadata"]]
        ready_count: int = sum(_get_statuses(pod).get("node", {}).get("ready", False) for pod in pods)
        expected_count: int = sum(stateful_set["spec"]["replicas"] for stateful_set in stateful_sets)
        return ready_count == expected_count and all(map(_is_rolled_out, stateful_sets))

    wait_for("all pods to be ready", are_all_ready)


def _is_rolled_out(stateful_set: Any) -> bool:
    if stateful_set["spec"]["updateStrategy"]["type"] == "OnDelete":
        return True
    status = stateful_set["status"]
    is_observed = status.get("observedGeneration") == stateful_set["metadata"]["generation"]
    return bool(is_observed and status.get("updatedReplicas") == stateful_set["spec"]["replicas"])


def wait_for_log(pod: str, container: str, text: str) -> None:
    """Wait until a container has printed some text."""
    wait_for(f"{pod} to print {text!r}", lambda: text in run(f"kubectl logs {pod} --container {container}"))


def evict(pod: str) -> bool:
    """Request a pod's eviction, as `kubectl drain` does, and return whether its disruption budget has allowed it."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    try:
        run(f"kubectl create --raw /api/v1/namespaces/default/pods/{pod}/eviction --filename -", json.dumps(eviction))
    except CheckError as error:
        if "disruption budget" in str(error):
            return False
        raise
    return True

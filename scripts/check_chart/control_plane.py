"""Start etcd, kube-apiserver and kube-controller-manager.

Their ports are fixed and nothing stops them, so the caller must have network and process namespaces of its own.
"""

from __future__ import annotations

import os
import secrets
import shlex
import ssl
import subprocess
from pathlib import Path

import httpx

from scripts.check_containers import WAIT_SECONDS, run
from sequencer.testing.devnet.api import wait_until

ADDRESS = "10.9.0.1"
BRIDGE = "switch"
NAMESPACE = "/api/v1/namespaces/default"
URL = f"https://{ADDRESS}:6443"
_COMMANDS = (
    "etcd --data-dir etcd --unsafe-no-fsync",
    f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {ADDRESS} --token-auth-file tokens.csv
    --tls-cert-file server.crt --tls-private-key-file server.key --service-cluster-ip-range 10.10.0.0/24
    --service-account-key-file server.key --service-account-signing-key-file server.key
    --service-account-issuer {URL} --disable-admission-plugins ServiceAccount,StorageObjectInUseProtection""",
)
_CONTROLLERS = """kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
    --controllers statefulset,disruption,endpointslice"""


def _spawn(command: str) -> None:
    with Path(f"{command.split(maxsplit=1)[0]}.log").open("wb") as log:
        subprocess.Popen(command.split(), stdout=log, stderr=log)


def start_control_plane() -> httpx.Client:
    """Start it with its files in the current directory, point KUBECONFIG to it, and return a client of its API."""
    token = secrets.token_hex(16)
    Path("tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    os.environ |= {"KUBECONFIG": str(Path("kubeconfig").resolve()), "KUBECACHEDIR": str(Path("cache").resolve())}
    for command in (
        "mount -t tmpfs tmpfs /run",
        "ip link set lo up",
        # The bridge would otherwise change its hardware address as pods come and go.
        f"ip link add name {BRIDGE} address 02:00:00:00:00:01 up type bridge",
        f"ip address add {ADDRESS}/24 dev {BRIDGE}",
        "openssl genrsa -out server.key",
        f"openssl req -x509 -key server.key -out server.crt -subj /CN=check -addext subjectAltName=IP:{ADDRESS}",
        f"kubectl config set-cluster check --server {URL} --certificate-authority server.crt",
        f"kubectl config set-credentials admin --token {token}",
        "kubectl config set-context check --cluster check --user admin",
        "kubectl config use-context check",
    ):
        run(*shlex.split(command))
    for command in _COMMANDS:
        _spawn(command)
    context, headers = ssl.create_default_context(cafile="server.crt"), {"authorization": f"Bearer {token}"}
    api = httpx.Client(base_url=URL, verify=context, headers=headers, trust_env=False, timeout=WAIT_SECONDS)

    def is_ready() -> bool:
        try:
            return api.get("/readyz").is_success and api.get(NAMESPACE).is_success
        except httpx.TransportError:
            return False

    wait_until(is_ready, WAIT_SECONDS, "kube-apiserver")
    _spawn(_CONTROLLERS)
    run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    return api

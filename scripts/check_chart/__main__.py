"""Install the Helm chart against a real API server with the commands of docs/operations.md, and run its pods.

    micromamba create -p DIR -c conda-forge kubernetes-helm kubernetes-server kubernetes-client etcd bubblewrap
    PATH=$PATH:DIR/bin uv run python -m scripts.check_chart

It also needs root, geth, iproute2 and openssl. No kubelet takes part; `pods.py` describes what replaces it.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import httpx

from scripts.check_chart.control_plane import NAMESPACE, start_control_plane
from scripts.check_chart.pods import PodRunner, read
from scripts.check_containers import ROOT, UNSHARE, WAIT_SECONDS, run
from sequencer.testing.devnet.api import wait_until

TOOLS = ("bwrap", "etcd", "geth", "helm", "ip", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl")
POLL_SECONDS = 0.5
HOME_COUNT, POD_COUNT = 5, 7
BUDGET = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/testnet-validator"
KUBECTL = """kubectl() {
    if [ "$1" = exec ]; then sh "exec-$3-$5" "${@:7}"; else command kubectl "$@"; fi
}
"""
"""Only a kubelet serves `kubectl exec -i POD -c CONTAINER -- COMMAND`."""


def read_guide(language: str) -> list[str]:
    section = (ROOT / "docs/operations.md").read_text().split("\n## Kubernetes\n")[1].split("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


def check_budgets() -> None:
    """Require the smallest budget with which any remaining validators have more than two thirds of the power."""
    for powers, expected in (
        ([1], 1),
        ([1] * 3, 3),
        ([1] * 6, 5),
        ([1] * 7, 5),
        ([10, 9, 9, 2], 4),
        ([10, 9, 9, 8], 3),
    ):
        validators = json.dumps({f"v{index}": {"power": power} for index, power in enumerate(powers)})
        rendered = run("helm", "template", "deploy/helm", "--set=image=image", f"--set-json=validators={validators}")
        if f"minAvailable: {expected}\n" not in rendered:
            raise RuntimeError(f"the budget for the powers {powers} does not keep {expected} validators")


class Cluster:
    """The control plane and its pods, which advance while a method waits."""

    def __init__(self) -> None:
        self.api = start_control_plane()
        self._runner = PodRunner(self.api)
        self.pods = self._runner.pods

    def wait(self, condition: Callable[[], bool], description: str) -> None:
        def poll() -> bool:
            time.sleep(POLL_SECONDS)
            self._runner.update()
            return condition()

        wait_until(poll, WAIT_SECONDS, description)

    def run(self, script: str) -> None:
        process = subprocess.Popen(["bash", "-ec", f"set -o pipefail\n{KUBECTL}{script}"], stdin=subprocess.DEVNULL)
        self.wait(lambda: process.poll() is not None, script)
        if process.returncode:
            raise RuntimeError(f"this failed: {script}")

    def is_waiting(self, name: str) -> bool:
        return name in self.pods and "waiting for /data/home" in self.pods[name].log.read_text()

    def wait_until_ready(self) -> None:
        self.wait(lambda: sum(pod.is_ready for pod in self.pods.values()) == POD_COUNT, "all pods to be ready")
        self.wait(lambda: read(self.api, BUDGET)["status"]["disruptionsAllowed"] > 0, "room in the budget")

    def evict(self, name: str, expected: int = httpx.codes.CREATED) -> None:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        response = self.api.post(f"{NAMESPACE}/pods/{name}/eviction", json=eviction)
        if response.status_code != expected:
            raise RuntimeError(f"expected {expected} for the eviction of {name}, but got {response.text}")


def check_chart() -> None:
    """Run the guide's network in the current directory, and raise an exception unless it works."""
    Path("deploy").symlink_to(ROOT / "deploy")
    (values,), (install, copy, send) = read_guide("yaml"), read_guide("sh")
    Path("testnet.yaml").write_text(values)
    run("helm", "lint", "--strict", "deploy/helm", "--values", "testnet.yaml")
    check_budgets()
    cluster = Cluster()
    cluster.run(install)
    cluster.wait(lambda: sum(map(cluster.is_waiting, cluster.pods)) == HOME_COUNT, "the pods to wait for their homes")
    cluster.run(copy)
    cluster.wait_until_ready()
    cluster.run(send)
    print(f"ok: {POD_COUNT} pods are ready, and a bundle has committed on geth through an RPC node")

    before = dict(cluster.pods)
    cluster.run("helm upgrade testnet deploy/helm --values testnet.yaml --set 'defaults.settings.log\\.level=debug'")
    cluster.run("kubectl rollout status statefulset/testnet-rpc")
    cluster.wait_until_ready()
    if (restarted := {name for name in before if cluster.pods[name] != before[name]}) != {
        "testnet-rpc-0",
        "testnet-rpc-1",
    }:
        raise RuntimeError(f"helm upgrade restarted {restarted}")
    print("ok: helm upgrade has restarted only the RPC nodes")

    cluster.evict("testnet-b-0")
    cluster.evict("testnet-c-0", httpx.codes.TOO_MANY_REQUESTS)
    cluster.evict("testnet-mychain-0-0")
    cluster.wait_until_ready()
    cluster.run("""kubectl exec -i testnet-b-0 -c node -- grep -q '^level = "debug"' /data/home/config.toml""")
    print("ok: the budget has refused a second validator's eviction, and the evicted pods have resumed")

    cluster.run("kubectl delete persistentvolumeclaim data-testnet-d-0")
    cluster.evict("testnet-d-0")
    cluster.wait(lambda: cluster.is_waiting("testnet-d-0"), "the validator without its volume to wait")
    cluster.evict("testnet-c-0", httpx.codes.TOO_MANY_REQUESTS)
    cluster.run(send)
    print("ok: a validator that has lost its volume does not start, and the others commit a bundle")


def main() -> int:
    parser = argparse.ArgumentParser(description="Install the Helm chart, and run its pods without a kubelet.")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if missing := [name for name in TOOLS if not shutil.which(name)]:
        parser.error(f"install {', '.join(missing)} first; see {__file__}")
    if os.geteuid():
        parser.error("run this as root, because it creates namespaces and changes users")
    if arguments.inside:
        os.chdir(arguments.inside)
        check_chart()
        return 0
    with tempfile.TemporaryDirectory() as work:
        # When this process ends, the kernel removes the servers, pods, interfaces and mounts.
        command = [*UNSHARE, sys.executable, "-um", "scripts.check_chart", "--inside", work]
        status = subprocess.run(command, check=False, cwd=ROOT, env=os.environ | {"NO_PROXY": "*"}).returncode
        for log in sorted(Path(work).glob("*.log")) if status else ():
            print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
    return int(status != 0)


if __name__ == "__main__":
    sys.exit(main())

"""Run the API server's pods in place of a kubelet, with their commands, users, volumes and probes.

Each pod has a network namespace. In place of an image, a container sees this machine's programs read-only. In place of
the cluster's DNS and kube-proxy, a hosts file maps each Service to its ready endpoints.
"""

from __future__ import annotations

import base64
import os
import shlex
import shutil
import subprocess
import sys
from itertools import count
from pathlib import Path
from typing import Any

import httpx
import psutil

from scripts.check_chart.control_plane import BRIDGE, NAMESPACE
from scripts.check_containers import ROOT, run
from sequencer.node.executor.geth import GETH_VERSION

HOST = "machine"
IMAGE_PATH = f"{sys.prefix}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
IMAGE_DIRECTORIES = ("/usr", "/bin", "/lib", "/lib64", "/etc", sys.base_prefix, sys.prefix, str(ROOT))


def read(api: httpx.Client, path: str) -> Any:
    return api.get(path).raise_for_status().json()


class Pod:
    """A pod whose containers run one after another. The last one is the node."""

    def __init__(self, api: httpx.Client, manifest: Any, number: int) -> None:
        self.name, self._spec = manifest["metadata"]["name"], manifest["spec"]
        self.address, self.is_ready, self.log = f"10.9.0.{number}", False, Path(f"{self.name}.{number}.log")
        self._api, self._id, self._has_started = api, f"pod{number}", False
        run("ip", "netns", "add", self._id)
        run(*f"ip link add name {self._id} up master {BRIDGE} type veth peer name eth0 netns {self._id}".split())
        for setting in ("link set lo up", "link set eth0 up", f"address add {self.address}/24 dev eth0"):
            run("nsenter", f"--net=/run/netns/{self._id}", "ip", *setting.split())
        self._volumes = {each["name"]: self._make_volume(each) for each in self._spec["volumes"]}
        self._remaining = [*self._spec["initContainers"], *self._spec["containers"]]
        self._start_next()

    def _make_volume(self, volume: Any) -> Path:
        path, files, mode = Path("volumes", self._id, volume["name"]), {}, 0
        if source := volume.get("persistentVolumeClaim"):
            claim = read(self._api, f"{NAMESPACE}/persistentvolumeclaims/{source['claimName']}")
            path = Path("volumes", claim["metadata"]["uid"])
        elif source := volume.get("secret"):
            files, mode = self._read_files(f"secrets/{source['secretName']}"), source["defaultMode"]
        elif source := volume.get("configMap"):
            files, mode = self._read_files(f"configmaps/{source['name']}"), source["defaultMode"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, self._spec["securityContext"]["fsGroup"])
        path.chmod(0o2775)
        for name, data in files.items():
            (path / name).write_bytes(data)
            (path / name).chmod(mode)
        return path

    def _read_files(self, path: str) -> dict[str, bytes]:
        source = read(self._api, f"{NAMESPACE}/{path}")
        encoded = source.pop("data" if source["kind"] == "Secret" else "binaryData", {})
        texts = {name: text.encode() for name, text in source.get("data", {}).items()}
        return texts | {name: base64.b64decode(data) for name, data in encoded.items()}

    def _wrap(self, container: Any) -> list[str]:
        """Return the prefix with which a command runs in a container."""
        command = f"nsenter --net=/run/netns/{self._id} bwrap --unshare-pid --as-pid-1 --proc /proc --dev /dev".split()
        for path in IMAGE_DIRECTORIES:
            command += ["--dir", path, "--ro-bind-try", path, path]
        command += ["--ro-bind", "hosts", "/etc/hosts", "--tmpfs", "/usr/local/bin"]
        if container["image"].endswith(f"/client-go:v{GETH_VERSION}"):
            command += ["--ro-bind", str(shutil.which("geth")), "/usr/local/bin/geth"]
        for mount in container["volumeMounts"]:
            option = "--ro-bind" if mount.get("readOnly") else "--bind"
            command += [option, str(self._volumes[mount["name"]]), mount["mountPath"]]
        user = self._spec["securityContext"]
        command += ["--remount-ro", "/", "--chdir", "/", "setpriv", "--inh-caps=-all", f"--reuid={user['runAsUser']}"]
        command += [f"--regid={user['runAsGroup']}", f"--groups={user['fsGroup']}", "env", "-i", f"PATH={IMAGE_PATH}"]
        for source in container.get("envFrom", ()):
            path = f"secrets/{source['secretRef']['name']}"
            if not source["secretRef"].get("optional") or self._api.get(f"{NAMESPACE}/{path}").is_success:
                command += [f"{name}={value.decode()}" for name, value in self._read_files(path).items()]
        return command + [f"{each['name']}={each['value']}" for each in container.get("env", ())]

    def _start_next(self) -> None:
        container = self._container = self._remaining.pop(0)
        prefix = self._wrap(container)
        Path(f"exec-{self.name}-{container['name']}").write_text(f'exec {shlex.join(prefix)} "$@"\n')
        with self.log.open("ab") as log:
            command = [*prefix, *container["command"], *container.get("args", ())]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _probe(self, kind: str) -> bool:
        probe = self._container[kind]
        (port,) = (each for each in self._container["ports"] if each["name"] == probe["httpGet"]["port"])
        url = f"http://{self.address}:{port['containerPort']}{probe['httpGet']['path']}"
        try:
            return self._api.get(url, timeout=probe["timeoutSeconds"]).is_success
        except httpx.TransportError:
            return False

    def update(self) -> None:
        """Start the next container or run the probes, and report the status. Raise where a kubelet would restart."""
        if (code := self._process.poll()) is not None:
            if code or not self._remaining:
                raise RuntimeError(f"{self._container['name']} of {self.name} exited with the code {code}")
            self._start_next()
        elif self._has_started:
            if not any(
                self._probe("livenessProbe") for _ in range(self._container["livenessProbe"]["failureThreshold"])
            ):
                raise RuntimeError(f"{self.name} failed its liveness probe")
            self.is_ready = self._probe("readinessProbe")
        elif not self._remaining:
            self._has_started = self._probe("startupProbe")
        status = {
            "phase": "Pending" if self._remaining else "Running",
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(self.is_ready)}],
        }
        path, headers = f"{NAMESPACE}/pods/{self.name}/status", {"content-type": "application/merge-patch+json"}
        self._api.patch(path, json={"status": status}, headers=headers).raise_for_status()

    def stop(self) -> None:
        """Send SIGTERM to the container's first process, which must exit cleanly within the grace period."""
        (first,) = psutil.Process(self._process.pid).children()
        first.terminate()
        if code := self._process.wait(self._spec["terminationGracePeriodSeconds"]):
            raise RuntimeError(f"{self.name} stopped with the code {code}")


class PodRunner:
    """Runs all pods of the default namespace, with their files in the current directory."""

    def __init__(self, api: httpx.Client) -> None:
        self.pods: dict[str, Pod] = {}
        self._api, self._numbers = api, count(2)
        api.post("/api/v1/nodes", json={"metadata": {"name": HOST}}).raise_for_status()

    def update(self) -> None:
        """Start new pods, stop deleted ones, and update the others."""
        self._write_hosts()
        for manifest in read(self._api, f"{NAMESPACE}/pods")["items"]:
            name = manifest["metadata"]["name"]
            path = f"{NAMESPACE}/pods/{name}"
            if "deletionTimestamp" in manifest["metadata"]:
                self.pods.pop(name).stop()
                self._api.delete(path, params={"gracePeriodSeconds": 0}).raise_for_status()
            elif name in self.pods:
                self.pods[name].update()
            else:
                binding = {"metadata": {"name": name}, "target": {"name": HOST}}
                self._api.post(f"{path}/binding", json=binding).raise_for_status()
                self.pods[name] = Pod(self._api, manifest, next(self._numbers))

    def _write_hosts(self) -> None:
        text = "127.0.0.1 localhost\n" + "".join(
            f"{endpoint['addresses'][0]} {each['metadata']['labels']['kubernetes.io/service-name']}\n"
            for each in read(self._api, "/apis/discovery.k8s.io/v1/endpointslices")["items"]
            for endpoint in each["endpoints"] or ()
            if endpoint["conditions"]["ready"]
        )
        if not (path := Path("hosts")).exists() or path.read_text() != text:
            path.write_text(text)

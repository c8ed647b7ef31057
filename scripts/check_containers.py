"""Build the container image and run the services of the Compose file, without a Docker engine or an image registry.

    uv run python scripts/check_containers.py [--work DIR]

It needs root and Debian's packages buildah, debootstrap, iproute2 and prometheus. The base image comes from
debootstrap, the Rust image from this machine's toolchain, and the Prometheus image from Debian's binary. Each service
then runs in a network namespace of its own, and the script sends the bundle of docs/operations.md.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import yaml

from sequencer.testing.devnet.api import wait_until

ROOT = Path(__file__).resolve().parents[1]
COMPOSE = ROOT / "deploy/docker/compose.yaml"
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
UNSHARE = shlex.split("unshare --mount --net --pid --fork --kill-child --mount-proc")
WAIT_SECONDS = 180


def run(*command: object) -> str:
    return subprocess.check_output([str(each) for each in command], text=True).strip()


class Images:
    """A private image store of buildah."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.command = [
            "buildah",
            "--root",
            str(work / "store"),
            "--runroot",
            str(work / "run"),
            "--storage-driver",
            "vfs",
        ]

    def derive(self, name: str, parent: str, files: dict[str, str], *settings: str) -> None:
        """Create an image from another one and some of this machine's files, unless it exists."""
        if f"localhost/{name} " in run(*self.command, "images"):
            return
        container = run(*self.command, "from", parent)
        for source, target in files.items():
            run(*self.command, "copy", "--quiet", container, source, target)
        if settings:
            run(*self.command, "config", *settings, container)
        run(*self.command, "commit", "--quiet", "--rm", container, name)

    def build(self) -> None:
        """Create the images `sequencer` and `prometheus`."""
        if not (base := self.work / "base").exists():
            run("debootstrap", "--variant=minbase", "--include=ca-certificates", "bookworm", base)
            shutil.rmtree(base / "var/cache/apt/archives")
        # A package mirror may need this machine's certificate authorities.
        trusted = [f"--env={name}=/etc/ssl/machine.crt" for name in ("SSL_CERT_FILE", "PIP_CERT", "CARGO_HTTP_CAINFO")]
        path = "--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        self.derive("base", "scratch", {str(base): "/", CERTIFICATES: "/etc/ssl/machine.crt"}, path, *trusted)
        sysroot = run("rustc", "--print", "sysroot")
        toolchain = {f"{sysroot}/{name}": f"/usr/local/{name}" for name in ("bin", "lib")}
        self.derive("rust", "localhost/base", toolchain)
        binary = {str(shutil.which("prometheus")): "/bin/prometheus"}
        self.derive("prometheus", "localhost/base", binary, '--entrypoint=["/bin/prometheus"]')
        build = read_services()["a"]["build"]
        context = (COMPOSE.parent / build["context"]).resolve()
        dockerfile = context / build["dockerfile"]
        options = ["--isolation", "chroot", "--ignorefile", f"{dockerfile}.dockerignore", "--file", str(dockerfile)]
        options += ["--build-arg", "BASE_IMAGE=localhost/base", "--build-arg", "RUST_IMAGE=localhost/rust"]
        environment = {**os.environ, "TMPDIR": str(self.work)}  # The build's cache lies there.
        subprocess.run([*self.command, "bud", *options, "--tag", "sequencer", context], check=True, env=environment)


def read_services() -> dict[str, Any]:
    services: dict[str, Any] = yaml.safe_load(COMPOSE.read_text().replace("$$", "$"))["services"]
    return services


class Network:
    """The services on one bridge, on which each has its name. The caller must be in namespaces of its own."""

    def __init__(self, images: Images, volume: Path) -> None:
        self._images, self._volume, self.services = images, volume, read_services()
        self._containers: dict[str, str] = {}
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("ip", "link", "add", "name", "switch", "up", "type", "bridge")
        addresses = {name: f"10.9.0.{number}" for number, name in enumerate(self.services, 1)}
        self._hosts = volume.with_name("hosts")
        self._hosts.write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))
        for name, address in addresses.items():
            run("ip", "netns", "add", name)
            run(*shlex.split(f"ip link add name to-{name} up master switch type veth peer name eth0 netns {name}"))
            for setting in ("link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0"):
                run("nsenter", f"--net=/run/netns/{name}", "ip", *setting.split())
            image = "sequencer" if "build" in self.services[name] else "prometheus"
            self._containers[name] = run(*images.command, "from", f"localhost/{image}")
            Path(run(*images.command, "mount", self._containers[name]), "etc/hosts").touch()
        # Docker gives a new volume the owner of the directory that it hides.
        data = Path(run(*images.command, "mount", self._containers["init"]), "data").stat()
        os.chown(volume, data.st_uid, data.st_gid)

    def wrap(self, name: str, command: list[str]) -> list[str]:
        """Return the command that runs `command` in a service's container."""
        volumes = ["--no-hosts", f"--volume={self._hosts}:/etc/hosts"]  # buildah's own file would hide it at random.
        for entry in self.services[name]["volumes"]:
            source, target = entry.split(":", 1)
            volumes.append(
                f"--volume={self._volume if source == 'data' else (COMPOSE.parent / source).resolve()}:{target}"
            )
        start = [*self._images.command, "run", "--isolation", "chroot", *volumes, self._containers[name], "--"]
        return ["nsenter", f"--net=/run/netns/{name}", *start, *command]

    def start(self, name: str) -> subprocess.Popen[bytes]:
        service = self.services[name]
        image = json.loads(run(*self._images.command, "inspect", self._containers[name]))["OCIv1"]["config"]
        command = shlex.split(service["command"]) if isinstance(service["command"], str) else service["command"]
        return subprocess.Popen(self.wrap(name, [*service.get("entrypoint", image["Entrypoint"]), *command]))

    def is_healthy(self, name: str) -> bool:
        check = self.wrap(name, self.services[name]["healthcheck"]["test"][1:])
        return subprocess.run(check, check=False, capture_output=True).returncode == 0

    def query_prometheus(self, path: str) -> Any:
        program = f"from urllib.request import urlopen; print(urlopen('http://prometheus:9090/api/v1/{path}').read().decode())"
        return json.loads(run(*self.wrap("a", ["python", "-c", program])))["data"]


def check_services(images: Images) -> None:
    """Run the network, and raise an exception unless it works."""
    with tempfile.TemporaryDirectory(dir=images.work) as directory:
        (volume := Path(directory, "data")).mkdir()
        network = Network(images, volume)
        for _ in range(2):  # Compose runs this service again at every start.
            if network.start("init").wait():
                raise RuntimeError("the service init failed")
        validators = [name for name, service in network.services.items() if "healthcheck" in service]
        for name in (*validators, "prometheus"):
            network.start(name)
        wait_until(lambda: all(map(network.is_healthy, validators)), WAIT_SECONDS, "the validators to be healthy")
        guide = (ROOT / "docs/operations.md").read_text().replace("\\\n", "")
        (documented,) = re.findall(r"^docker compose -f \S+ exec (.*)$", guide, re.MULTILINE)
        name, *command = shlex.split(documented)
        print(run(*network.wrap(name, command)))

        def is_scraped() -> bool:
            return [each["health"] for each in network.query_prometheus("targets")["activeTargets"]] == ["up"] * 4

        wait_until(is_scraped, WAIT_SECONDS, "Prometheus to scrape the validators")
        (group,) = network.query_prometheus("rules")["groups"]
        print(
            f"{len(validators)} validators are healthy, and Prometheus scrapes them with {len(group['rules'])} alerts"
        )


def main() -> int:
    parser = argparse.ArgumentParser(description="Build the container image and run the Compose file's services.")
    parser.add_argument("--work", type=Path, metavar="DIR", help="directory that keeps the images (default: temporary)")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if missing := [name for name in ("buildah", "debootstrap", "ip", "prometheus", "rustc") if not shutil.which(name)]:
        parser.error(f"install {', '.join(missing)} first")
    if arguments.inside:
        check_services(Images(arguments.work))
        return 0
    with tempfile.TemporaryDirectory() as temporary:
        work = (arguments.work or Path(temporary)).resolve()
        work.mkdir(parents=True, exist_ok=True)
        (images := Images(work)).build()
        # When this process ends, the kernel removes the services, interfaces and mounts.
        status = subprocess.run(
            [*UNSHARE, sys.executable, __file__, "--inside", "--work", work], check=False
        ).returncode
        run(*images.command, "rm", "--all")
    return int(status != 0)


if __name__ == "__main__":
    sys.exit(main())

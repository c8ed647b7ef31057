"""Follow docs/operations.md on separate hosts, using the commands and files in the document itself.

The test runs this module as a script in new user, mount, network and pid namespaces. The script gives each host its own
network namespace on a bridge. When it exits, the kernel removes all its processes, interfaces and mounts.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from sequencer.testing.devnet.api import wait_until

GUIDE = Path(__file__).parents[3] / "docs" / "operations.md"
UNSHARE = shlex.split("unshare --map-root-user --mount --net --pid --fork --kill-child --mount-proc")
TIMEOUT_SECONDS = 120


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_validators_set_up_from_the_guide_finalize_bundles_before_and_after_moving(tmp_path: Path) -> None:
    tools = ("unshare", "nsenter", "ip", "nginx", "openssl")
    if not all(map(shutil.which, tools)) or not any(Path("/etc/nginx/modules-enabled").glob("*stream*")):
        pytest.skip(f"requires {', '.join(tools)} and nginx's stream module")
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        pytest.skip("requires permission to create namespaces")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["SSL_CERT_FILE"] = str(tmp_path / "d.example.org.crt")
    subprocess.run([*UNSHARE, sys.executable, __file__], cwd=tmp_path, env=environment, check=True, timeout=580)


def run(command: str) -> str:
    return subprocess.check_output(shlex.split(command), text=True, timeout=TIMEOUT_SECONDS)


def read_blocks(heading: str, language: str) -> str:
    """Return the code blocks of one language under a heading of the guide."""
    section = GUIDE.read_text().split(f"# {heading}\n")[1].split("\n##")[0]
    blocks = re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)
    assert blocks
    return "".join(blocks)


def on(host: str, command: str) -> str:
    """Wrap a command so that it runs in a host's network namespace."""
    python = f"{shlex.quote(sys.executable)} -m " if command.startswith("sequencer") else ""
    return f"nsenter --net=/run/netns/{host} {python}{command}"


class Hosts:
    """Hosts on one bridge that share a working directory and /etc/hosts. Each runs at most one node."""

    def __init__(self, *names: str) -> None:
        self._nodes: dict[str, subprocess.Popen[bytes]] = {}
        self._urls: dict[str, str] = {}
        self._records: dict[str, str] = {}
        Path("hosts").touch()
        run("mount --bind hosts /etc/hosts")
        for directory in ("/run", "/var/log/nginx", "/var/lib/nginx"):
            run(f"mount -t tmpfs tmpfs {directory}")
        run("ip link add name switch up type bridge")
        for number, host in enumerate(names, 1):
            run(f"ip netns add {host}")
            run(f"ip link add name to-{host} up master switch type veth peer name eth0 netns {host}")
            run(on(host, "ip link set lo up"))
            run(on(host, "ip link set eth0 up"))
            self.assign(host, number, f"{host}.example.org")

    def assign(self, host: str, number: int, name: str) -> None:
        """Replace a host's addresses and point `name` at it. The name of host b resolves only to IPv6."""
        ipv4, ipv6 = f"10.9.0.{number}", f"fd00::{number}"
        run(on(host, "ip address flush dev eth0 scope global"))
        run(on(host, f"ip address add {ipv4}/24 dev eth0"))
        run(on(host, f"ip address add {ipv6}/64 dev eth0 nodad"))
        self._records[name] = ipv6 if host == "b" else ipv4
        Path("hosts").write_text("".join(f"{address} {name}\n" for name, address in self._records.items()))

    def follow(self, heading: str) -> str:
        """Run each command of a section on the host in its prompt, and return the last output."""
        output = ""
        for line in read_blocks(heading, "console").splitlines():
            print(line, flush=True)
            host, command = line.split("$ ", 1)
            if command.startswith("sequencer node --home"):
                self.start(host, command)
            else:
                output = run(on(host, command))
        return output

    def start(self, host: str, command: str) -> None:
        node = self._nodes[host] = subprocess.Popen(shlex.split(on(host, f"{command} --json")), stdout=subprocess.PIPE)
        assert node.stdout is not None
        self._urls[host] = json.loads(node.stdout.readline())["rpc"]

    def stop(self, host: str) -> None:
        node = self._nodes.pop(host)
        node.terminate()
        assert node.wait(TIMEOUT_SECONDS) == 0

    def query(self, host: str, command: str) -> Any:
        return json.loads(run(on(host, f"sequencer {command} --rpc {self._urls[host]} --json")))

    def wait_for(self, host: str, field: str, minimum: int) -> None:
        wait_until(lambda: self.query(host, "status")[field] >= minimum, TIMEOUT_SECONDS, f"{field} on {host}")

    def finalize_bundle(self) -> None:
        """Send a bundle through nginx once all validators are connected, and find it on the full node."""
        for host in "abcd":
            self.wait_for(host, "peers", 3)
        self.wait_for("d", "height", self.query("a", "status")["height"] + 1)
        result = json.loads(self.follow("Sending a bundle through the proxy").splitlines()[-1])
        assert result["status"] == "committed"
        self.wait_for("full", "certified_height", result["height"])
        assert self.query("full", f"bundle trace {result['id']}")["is_final"]


def follow_guide() -> None:
    hosts = Hosts("a", "b", "c", "d", "full", "admin")
    Path("nginx.conf").write_text(read_blocks("Behind nginx", "nginx"))
    Path("swap.json").write_text(read_blocks("Sending a bundle through the proxy", "json"))
    run(
        "openssl req -x509 -newkey ed25519 -nodes -subj /CN=d -addext subjectAltName=DNS:d.example.org "
        "-keyout d.example.org.key -out d.example.org.crt"
    )
    hosts.follow("Validators on several hosts")
    hosts.follow("Configuration")
    hosts.stop("d")
    hosts.follow("Behind nginx")
    # The user namespace has no other user for worker processes.
    run(on("d", f"nginx -c {shlex.quote(os.path.abspath('nginx.conf'))} -g 'user root; master_process off;'"))
    hosts.follow("Full nodes")
    hosts.finalize_bundle()

    hosts.assign("d", 40, "d.example.org")  # The full node follows only d, so it must resolve the name again.
    hosts.stop("c")
    hosts.assign("c", 30, "c2.example.org")  # The running validators know only the old name.
    run(on("c", "sequencer node config set --home net/c rpc.listen [::1]:21003"))
    hosts.follow("Moving a validator")
    hosts.finalize_bundle()
    assert hosts.query("c", "query validators")["validators"][2]["open"]["address"] == "/dns/c2.example.org/tcp/21002"


if __name__ == "__main__":
    follow_guide()

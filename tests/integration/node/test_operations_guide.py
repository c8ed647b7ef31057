"""Follow docs/operations.md and the guides to the proxy and the genesis, using their own commands and files.

The test with several hosts runs this module as a script in new user, mount, network and pid namespaces. The script
gives each host its own network namespace on a bridge. When it exits, the kernel removes all its processes, interfaces
and mounts.
"""

import json
import os
import pickle
import re
import resource
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from http.client import HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from sequencer.node.home.home import change_setting
from sequencer.testing import Devnet, wait_until
from tests.support.cli import JsonCli
from tests.support.guides import Step, read_blocks
from tests.support.nginx import CERTIFICATE, read_nginx_config, run_nginx
from tests.support.repository import ROOT
from tests.support.terminal import Job, Terminal

UNSHARE = shlex.split("unshare --map-root-user --mount --net --pid --fork --kill-child --mount-proc")
TIMEOUT_SECONDS = 120
ATTACKER = "127.0.0.2"
USER = "127.0.0.3"
FLOOD_CONNECTIONS = 600
CONNECTIONS_PER_ADDRESS = 512
CALL = b'{"jsonrpc":"2.0","id":1,"method":"seq_networkId"}'
HEAD = b"POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n" % len(CALL)


@pytest.mark.release
@pytest.mark.guide("genesis", "1. Each operator generates keys", "2. The coordinator assembles the genesis")
@pytest.mark.guide("genesis", "3. Each operator completes their home")
def test_validator_starts_from_an_assembled_genesis(terminal: Terminal, capsys: pytest.CaptureFixture[str]) -> None:
    cli = JsonCli(capsys)
    account = {"0xADDRESS": terminal.run("account new")["address"]}
    terminal.run("--keys a=", replace={"a.example.org:21000": terminal.get_address(21000), **account})
    terminal.run("--keys x=")
    for name, port in zip("bcd", (21010, 21020, 21030), strict=True):
        owner = cli("account", "new", f"{name}-stake")["address"]
        cli("init", "--home", name, "--keys", f"{name}={terminal.get_address(port)}", "--stake-account", owner)
    for name in "abcdx":
        shutil.copy(f"{name}/member.json", f"{name}.json")
    assembled = terminal.run("--member", replace={"0xADDRESS": cli("account", "new", "user")["address"]})
    assert terminal.run("--genesis")["genesis_hash"] == assembled["genesis_hash"]
    terminal.follow()


@pytest.mark.release
@pytest.mark.guide("operations", "Keys and passphrases")
def test_validator_runs_with_encrypted_keys(terminal: Terminal) -> None:
    terminal.follow()
    assert "ENCRYPTED" in Path("encrypted/a/keys/consensus.pem").read_text()
    terminal.wait_until_healthy(22003)


@pytest.mark.release
@pytest.mark.guide("operations", "Validators on several hosts", "Configuration", "Full nodes")
@pytest.mark.guide("proxy", "Behind nginx", "Sending a bundle through the proxy")
@pytest.mark.guide("operations", "Moving a validator", "Metrics and logs")
@pytest.mark.timeout(600)
def test_validators_set_up_from_the_guide_finalize_bundles_before_and_after_moving(terminal: Terminal) -> None:
    tools = ("unshare", "nsenter", "ip", "nginx", "openssl", "curl")
    if not all(map(shutil.which, tools)) or not any(Path("/etc/nginx/modules-enabled").glob("*stream*")):
        pytest.skip(f"requires {', '.join(tools)} and nginx's stream module")
    if subprocess.run([*UNSHARE, "true"], check=False).returncode:
        pytest.skip("requires permission to create namespaces")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment |= {"SSL_CERT_FILE": os.path.abspath("d.example.org.crt"), "PYTHONPATH": str(ROOT)}
    steps = pickle.dumps(terminal.pending)
    terminal.pending = []  # The script checks that it has run them all.
    subprocess.run([*UNSHARE, sys.executable, __file__], input=steps, env=environment, check=True, timeout=580)


@dataclass(frozen=True)
class Proxy:
    """The guide's nginx in front of a validator. Its clients' connections stay open until the test ends."""

    port: int
    tls: ssl.SSLContext
    connections: ExitStack

    def connect(self, source: str, *, has_tls: bool = True) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", self.port), TIMEOUT_SECONDS, (source, 0))
        self.connections.enter_context(connection)
        if has_tls:
            return self.connections.enter_context(self.tls.wrap_socket(connection, server_hostname="127.0.0.1"))
        return connection

    def request(self, source: str, data: bytes) -> int:
        """Send a request on a new connection, and return the status of its response."""
        connection = self.connect(source)
        connection.sendall(data)
        with HTTPResponse(connection) as response:
            response.begin()
            return response.status


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Proxy]:
    with ExitStack() as stack:
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4 * FLOOD_CONNECTIONS), hard))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        options = ["--set", 'rpc.trusted_proxies=["127.0.0.1"]', "--set", "rpc.limits.max_streams_per_address=1"]
        devnet = stack.enter_context(Devnet(1, "alpha", options=options, time="real", strict=False))
        node_port = urlsplit(devnet.get_url("val0")).port
        assert node_port is not None
        port = stack.enter_context(run_nginx(read_nginx_config(), tmp_path, node_port))
        yield Proxy(port, ssl.create_default_context(cafile=tmp_path / CERTIFICATE), stack)


@pytest.mark.release
@pytest.mark.parametrize(
    ("has_tls", "data"),
    [
        pytest.param(False, b"", id="silence"),
        pytest.param(False, b"\x16\x03\x01\x02\x00\x01", id="incomplete TLS handshake"),
        pytest.param(True, HEAD[:20], id="incomplete head"),
        pytest.param(True, HEAD + CALL[:1], id="incomplete body"),
        pytest.param(True, HEAD + CALL, id="idle after a call"),
    ],
)
def test_proxy_refuses_an_address_that_holds_many_connections_and_serves_another(
    proxy: Proxy, has_tls: bool, data: bytes
) -> None:
    for _ in range(FLOOD_CONNECTIONS):
        with suppress(ConnectionError, ssl.SSLEOFError):
            proxy.connect(ATTACKER, has_tls=has_tls).sendall(data)
    with pytest.raises((ConnectionError, ssl.SSLEOFError)):
        proxy.connect(ATTACKER)
    assert [proxy.request(USER, HEAD + CALL) for _ in range(5)] == [200] * 5


@pytest.mark.release
def test_proxy_serves_as_many_connections_of_one_address_as_the_guide_says(proxy: Proxy) -> None:
    assert {proxy.request(USER, HEAD + CALL) for _ in range(CONNECTIONS_PER_ADDRESS)} == {200}


@pytest.mark.release
def test_node_behind_the_proxy_limits_each_client_by_its_real_address(proxy: Proxy) -> None:
    subscribe = b"GET /events HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: %s\r\n\r\n"
    assert proxy.request(ATTACKER, subscribe % USER.encode()) == 200
    assert proxy.request(ATTACKER, subscribe % b"192.0.2.1") == 503
    assert proxy.request(USER, subscribe % ATTACKER.encode()) == 200


@pytest.mark.release
def test_proxy_passes_a_request_on_without_storing_its_body_first(proxy: Proxy) -> None:
    assert proxy.request(USER, HEAD.replace(b"application/json", b"text/plain")) == 415


@pytest.mark.release
def test_proxy_stops_taking_input_that_the_node_does_not_read(proxy: Proxy) -> None:
    call = {"jsonrpc": "2.0", "id": 1, "method": "seq_getTransactionReceipt"}
    body = json.dumps(call | {"params": {"id": "0x" + "11" * 32, "wait_ms": 9_000}}).encode()
    head = HEAD.replace(str(len(CALL)).encode(), str(len(body)).encode())
    # A connection that arrives before nginx has configured its listening socket would get the default buffers.
    assert proxy.request(USER, HEAD + CALL) == 200
    connection = proxy.connect(ATTACKER)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16_384)
    connection.sendall(head + body)
    connection.settimeout(1)
    with pytest.raises(TimeoutError):
        connection.sendall(bytes(1 << 20))


def run(command: str) -> str:
    return subprocess.check_output(shlex.split(command), text=True, timeout=TIMEOUT_SECONDS)


def on(host: str, command: str) -> str:
    """Wrap a command so that it runs in a host's network namespace."""
    return f"nsenter --net=/run/netns/{host} {command}"


class Hosts(Terminal):
    """Hosts on one bridge that share a working directory and /etc/hosts. Each runs at most one node."""

    def __init__(self, steps: list[Step], *names: str) -> None:
        super().__init__(steps, Path.cwd())
        self.nodes: dict[str, Job] = {}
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
        ipv4 = f"10.9.0.{number}"
        ipv6 = f"fd00::{number}"
        run(on(host, "ip address flush dev eth0 scope global"))
        run(on(host, f"ip address add {ipv4}/24 dev eth0"))
        run(on(host, f"ip address add {ipv6}/64 dev eth0 nodad"))
        self._records[name] = ipv6 if host == "b" else ipv4
        Path("hosts").write_text("".join(f"{address} {name}\n" for name, address in self._records.items()))

    def get_shell(self, host: str) -> list[str]:
        return [*on(host or "a", "").split(), *super().get_shell(host)]

    def get_port(self, documented: int) -> int:
        return documented

    def enter(self, command: str, host: str = "", code: int = 0) -> Job:
        job = super().enter(command, host, code)
        if command.startswith("sequencer node --home"):
            self.nodes[host] = job
        return job

    def query(self, host: str, command: str) -> Any:
        (url,) = re.findall(r"is listening: RPC (\S+),", self.nodes[host].output)
        return json.loads(run(on(host, f"sequencer {command} --rpc {url} --json")))

    def wait_for(self, host: str, field: str, minimum: int) -> None:
        wait_until(lambda: self.query(host, "status")[field] >= minimum, TIMEOUT_SECONDS, f"{field} on {host}")

    def finalize_bundle(self) -> None:
        """Send a bundle through nginx once all validators are connected, and find it on the full node."""
        for host in "abcd":
            self.wait_for(host, "peers", 3)
        self.wait_for("d", "height", self.query("a", "status")["height"] + 1)
        result = self.run("Sending a bundle through the proxy").result
        assert result["status"] == "committed"
        self.wait_for("full", "certified_height", result["height"])
        assert self.query("full", f"bundle trace {result['id']}")["is_final"]


def follow_guide() -> None:
    hosts = Hosts(pickle.load(sys.stdin.buffer), "a", "b", "c", "d", "full", "admin")
    Path("nginx.conf").write_text(read_nginx_config())
    Path("swap.json").write_text(read_blocks("proxy", "Sending a bundle through the proxy", "json")[0])
    run(
        "openssl req -x509 -newkey ed25519 -nodes -subj /CN=d -addext subjectAltName=DNS:d.example.org "
        "-keyout d.example.org.key -out d.example.org.crt"
    )
    hosts.run("init --home net", "--retain 60")
    for name in "abcd":
        change_setting(Path("net", name), "storage.retain_empty_heights", "0")
    hosts.follow("Validators on several hosts")
    for name in "abcd":
        hosts.wait_for(name, "oldest_height", 2)
    hosts.follow("Configuration")
    hosts.stop(hosts.nodes["d"])
    hosts.follow("Behind nginx")
    # The user namespace has no other user for worker processes.
    run(on("d", f"nginx -c {shlex.quote(os.path.abspath('nginx.conf'))} -g 'user root; master_process off;'"))
    hosts.follow("Full nodes", before="--peers")
    hosts.finalize_bundle()

    hosts.assign("d", 40, "d.example.org")  # The other nodes must resolve the name again.
    hosts.stop(hosts.nodes["c"])
    hosts.assign("c", 30, "c2.example.org")  # The running validators know only the old name.
    run(on("c", "sequencer node config set --home net/c rpc.listen [::1]:21003"))
    hosts.follow("Moving a validator")
    hosts.finalize_bundle()
    assert hosts.query("c", "query validators")["validators"][2]["open"]["address"] == "/dns/c2.example.org/tcp/21002"

    seed = hosts.query("a", "query validators")["validators"][0]["open"]["peer_id"]
    hosts.run("--peers", replace={"--home full": "--home late", "/dns/e.": "/dns/a.", "12D3Koo...": seed})
    assert "healthy" in hosts.run("/health").output
    assert "sequencer_finalized_height" in hosts.run("/metrics").output
    hosts.follow("Metrics and logs")
    hosts.check_finished()


if __name__ == "__main__":
    follow_guide()

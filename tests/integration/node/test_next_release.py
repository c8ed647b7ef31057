"""Real processes follow the guide through upgrades, to the same program and to a copy with other rules (U1-U4)."""

import json
import re
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from scripts.next_release import make_release
from sequencer.api.mnemonic import derive_key
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing import wait_until
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.rpc import send
from tests.support.geth import needs_geth
from tests.support.plugins import install_example
from tests.support.repository import ROOT
from tests.support.terminal import WAIT_SECONDS, Job, Terminal
from tests.support.tools import needs_foundry

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]

KEY = "0x" + derive_key(4).hex()
OWNER = "0x" + get_address(derive_key(4)).hex()
PAYEE = "0x" + "58" * 20


class Network:
    """The processes of the homes in the working directory. The first validator is called `a`."""

    def __init__(self, terminal: Terminal, monkeypatch: pytest.MonkeyPatch, *names: str) -> None:
        self._terminal = terminal
        self._monkeypatch = monkeypatch
        self._jobs: dict[str, Job] = {}
        self.urls: dict[str, str] = {}
        for index, name in enumerate(names):
            address = terminal.get_address(8_700 + index)
            change_setting(Path(name), "rpc.listen", address)
            self.urls[name] = f"http://{address}"

    def start(self) -> None:
        """Start or restart each node in turn, and wait until all are healthy."""
        for name in self.urls:
            if name in self._jobs:
                self._terminal.stop(self._jobs[name])
            self._jobs[name] = self._terminal.run("node --home a", replace={"--home a": f"--home {name}"})
        self._wait_for_all(lambda status: not status["problems"])

    def start_pruned(self) -> None:
        """Start the nodes, and let all but the archive prune their first blocks."""
        # The archive must have the first blocks before its peers prune them.
        self.start()
        pruning = [name for name in self.urls if name != "archive"]
        for name in pruning:
            change_setting(Path(name), "storage.retain_heights", "60")
            change_setting(Path(name), "storage.retain_empty_heights", "0")
            change_setting(Path(name), "storage.retain_seconds", "0")
        self.start()
        wait_until(lambda: all(self.get_status(name)["oldest_height"] > 1 for name in pruning), WAIT_SECONDS, "pruning")
        for name in pruning:
            change_setting(Path(name), "storage.retain_heights", "10000")
        self.start()

    def call(self, name: str, path: str, method: str, parameters: object) -> Any:
        request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})
        response = json.loads(send(self.urls[name] + path, request, WAIT_SECONDS)[1])
        assert "result" in response, response
        return response["result"]

    def get_status(self, name: str = "a") -> Any:
        return self.call(name, "/", "seq_status", {})

    def _wait_for_all(self, condition: Callable[[Any], bool]) -> None:
        def is_met(name: str) -> bool:
            try:
                return condition(self.get_status(name))
            except OSError:  # The node is restarting its services.
                return False

        for name in self.urls:
            wait_until(partial(is_met, name), WAIT_SECONDS, name)

    def upgrade(self, release: str | None = None, options: str = "") -> None:
        """Follow the guide, with the next release if one is given."""
        before = self.get_status()
        settings = {name: Path(name, "config.toml").read_bytes() for name in self.urls}
        if release is not None:
            self._monkeypatch.setenv("PYTHONPATH", release)
        self._schedule(options)
        if release is not None:
            self._wait_for_all(lambda status: "last_epoch_ended" in status["problems"])
            self.start()
        self._wait_for_all(lambda status: status["genesis_hash"] != before["genesis_hash"] and not status["problems"])
        assert len({Path(name, "genesis.bin").read_bytes() for name in self.urls}) == 1
        assert settings == {name: Path(name, "config.toml").read_bytes() for name in self.urls}

    def _schedule(self, options: str) -> None:
        """Schedule a plan on the running nodes. The chain pauses meanwhile, so that no short epoch outruns the plan."""
        last_epoch = self.get_status()["epoch"] + 4
        paused = [job.process for name, job in self._jobs.items() if name in ("a", "b")]
        for process in paused:
            process.send_signal(signal.SIGSTOP)
        Path("upgrade.toml").unlink(missing_ok=True)
        self._terminal.run("plan-upgrade", options, {"240": last_epoch})
        for name in self.urls:
            self._terminal.run("node upgrade", replace={"--home a": f"--home {name}"})
        for process in paused:
            process.send_signal(signal.SIGCONT)


def read_tree(home: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in home.rglob("*") if path.is_file()}


@pytest.mark.guide("upgrades", "plan-upgrade", "--plan upgrade.toml", "node --home a")
def test_U3_next_release_without_history_changes_nothing_before_the_halt_and_continues_the_network_after_it(
    tmp_path: Path, terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = make_release(tmp_path / "release", "protocol", "parameter", "fee", "store")
    refusal = f"protocol version {PROTOCOL_VERSION},"
    options = f"--rollups alpha,delta:executors=1 --param epoch_ms=1500 --validators a={terminal.get_address(21_000)}"
    terminal.enter(f"sequencer init --home net {options}")
    monkeypatch.chdir("net")
    network = Network(terminal, monkeypatch, "a", "delta-0")
    for name in network.urls:
        terminal.stop(terminal.enter(f"sequencer node --home {name}"))
        files = read_tree(Path(name))
        assert refusal in terminal.enter(f"env PYTHONPATH={release} sequencer node --home {name}", code=2).output
        assert read_tree(Path(name)) == files

    network.start()
    network.upgrade(release)
    assert network.get_status()["oldest_height"] == 1


@needs_foundry
@needs_geth
@pytest.mark.guide("upgrades", "plan-upgrade", "--plan upgrade.toml", "node --home a")
def test_U4_network_with_every_role_and_an_l1_keeps_its_balances_through_new_parameters_and_a_new_release(
    tmp_path: Path, terminal: Terminal, monkeypatch: pytest.MonkeyPatch, l1_anvil: Anvil
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    release = make_release(tmp_path / "release", "protocol", "parameter", "fee", "store")
    validators = ",".join(f"{name}={terminal.get_address(21_000 + 10 * index)}" for index, name in enumerate("ab"))
    l1 = f"--l1 {l1_anvil.url} --private-key {KEY}"
    terminal.enter(
        f"sequencer init --home net --validators {validators} --rollups east:evm,west:evm,far:geth:executors=1 "
        f"--param epoch_ms=3000 --l1 {l1_anvil.url} --l1-key {KEY} --recovery-address {OWNER}"
    )
    monkeypatch.chdir("net")
    terminal.enter("sequencer init --full-node --genesis genesis.bin --home full")
    terminal.enter("sequencer init --full-node --genesis genesis.bin --home archive --name archive --archive")
    Path("a/relayer.key").write_text(derive_key(6).hex())
    change_setting(Path("a"), "l1.relayer_key_file", "relayer.key")
    change_setting(Path("a"), "l1.turn_seconds", "0")
    for name in "ab":
        change_setting(Path(name), "l1.poll_seconds", "0.5")
    network = Network(terminal, monkeypatch, *"ab", "far-0", "full", "archive")
    network.start_pruned()

    rpc = f"--rpc {network.urls['far-0']}"
    payer = "--payer accounts/faucet.pem"
    for target in ("east 5ether", "west 5ether", f"far 5ether {payer}"):
        terminal.enter(f"sequencer bridge deposit {target} --to {OWNER} {l1} {rpc}")
    east, west = (int(network.call("a", f"/evm/{rollup}", "eth_chainId", []), 16) for rollup in ("east", "west"))
    send_bundle = f"sequencer bundle send --private-key {KEY} --rpc {network.urls['archive']}"
    create = f"--create BridgedToken Gold GLD {OWNER} 1000 '[{east},{west}]' --salt 0"
    terminal.enter(f"{send_bundle} --leg east {create} --leg west {create}")
    mint = network.call("archive", "/evm/east", "eth_getLogs", [{"fromBlock": "0x0"}])[-1]
    receipt = network.call("archive", "/evm/east", "eth_getTransactionReceipt", [mint["transactionHash"]])
    token = mint["address"]

    def bridge_tokens() -> None:
        burn = f"--leg east {token} 'bridge(uint256,address,uint256)' {west} {PAYEE} 70"
        terminal.enter(f"{send_bundle} {burn} --leg west {token} 'claim(uint256,address)' {east} {PAYEE}")

    def read_token(signature: bytes, argument: str = "") -> list[int]:
        call = {"to": token, "data": "0x" + keccak(signature)[:4].hex() + argument}
        return [
            int(network.call("archive", f"/evm/{rollup}", "eth_call", [call, "latest"]), 16)
            for rollup in ("east", "west")
        ]

    def read_balances() -> list[object]:
        sources = (("archive", "east"), ("archive", "west"), ("far-0", "far"))
        ether = [network.call(name, f"/evm/{rollup}", "eth_getBalance", [OWNER, "latest"]) for name, rollup in sources]
        tokens = [read_token(b"balanceOf(address)", account[2:].zfill(64)) for account in (OWNER, PAYEE)]
        return [ether, tokens, read_token(b"totalSupply()")]

    bridge_tokens()
    balances = read_balances()
    network.upgrade()
    assert read_balances() == balances
    assert mint in network.call("archive", "/evm/east", "eth_getLogs", [{"fromBlock": "0x0"}])
    assert network.call("archive", "/evm/east", "eth_getTransactionReceipt", [mint["transactionHash"]]) == receipt

    bridge_tokens()
    balances = read_balances()
    network.upgrade(release, "--param new_limit=9")
    assert read_balances() == balances
    bridge_tokens()
    assert read_token(b"totalSupply()") == [790, 210]
    terminal.enter(f"sequencer bridge withdraw far 2ether --to {PAYEE} {payer} {l1} {rpc}")
    request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "eth_getBalance", "params": [PAYEE, "latest"]})
    assert int(json.loads(send(l1_anvil.url, request, WAIT_SECONDS)[1])["result"], 16) == 2 * 10**18


@pytest.mark.guide("upgrades", "plan-upgrade", "--plan upgrade.toml", "node --home a")
def test_U3_node_waits_at_the_halt_for_the_planned_version_of_its_plug_in(
    tmp_path: Path, terminal: Terminal, monkeypatch: pytest.MonkeyPatch
) -> None:
    for site in ("old", "new"):
        install_example(tmp_path / site)
    source = tmp_path / "new" / "counter_vm.py"
    source.write_text(re.sub(r'version="[^"]+"', 'version="next"', source.read_text()))
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path / 'old'}:{ROOT}")
    options = f"--rollups clicks:counter --param epoch_ms=1000 --validators a={terminal.get_address(21_000)}"
    terminal.enter(f"sequencer init --home net {options}")
    monkeypatch.chdir("net")
    network = Network(terminal, monkeypatch, "a")
    network.start()
    network.upgrade(f"{tmp_path / 'new'}:{ROOT}", "--plugin-version clicks=next")

"""Stock wasmd leaves CometBFT, trades atomically and returns, with the commands of the guide."""

import json
import os
import shlex
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from examples.clients.cosmos.application import make_confined_command
from sequencer import sdk
from sequencer.testing import Devnet, wait_until
from tests.support.cosmos import STOCK, find_wasmd
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.terminal import WAIT_SECONDS, Terminal

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]

FUNDS = 10**12
"""Enough for the default inflation to mint something in every block."""
KEYRING = "--keyring-backend=test"
COMET_RPC = "unix://comet.sock"
ANSWER = 42
PAYMENT = 9
"""What Bob pays in each swap of the guide that commits."""


def wasmd(*arguments: str) -> str:
    return subprocess.check_output([STOCK, *arguments, "--home=chain"], text=True, timeout=WAIT_SECONDS).strip()


def query(*arguments: str) -> Any:
    return json.loads(wasmd("query", *arguments, f"--node={COMET_RPC}", "--output=json"))


def read_json(name: str) -> Any:
    return json.loads(Path(name).read_text())


def create_chain() -> None:
    """Create a home in which Alice validates and is the authority, and Bob has funds."""
    wasmd("init", "node", "--chain-id=mychain-1")
    for name in ("alice", "bob"):
        wasmd("keys", "add", name, KEYRING, "--no-backup")
        wasmd("genesis", "add-genesis-account", name, f"{FUNDS}stake", KEYRING)
    wasmd("genesis", "gentx", "alice", f"{FUNDS // 2}stake", "--chain-id=mychain-1", "--ip=127.0.0.1", KEYRING)
    wasmd("genesis", "collect-gentxs")
    genesis = read_json("chain/config/genesis.json")
    genesis["consensus"]["params"]["authority"]["authority"] = wasmd("keys", "show", "alice", "--address", KEYRING)
    genesis["consensus"]["params"]["block"]["max_gas"] = "50000000"
    Path("chain/config/genesis.json").write_text(json.dumps(genesis))
    settings = [
        ("config", "rpc.laddr", COMET_RPC),
        ("config", "p2p.laddr", "tcp://127.0.0.1:0"),
        ("config", "rpc.pprof_laddr", ""),
        ("config", "consensus.timeout_commit", "200ms"),
        ("app", "grpc.enable", "false"),
    ]
    for file, name, value in settings:
        wasmd("config", "set", file, name, value, "--skip-validate")


def send_under_comet(*message: str) -> None:
    """Send a transaction of Alice's, and wait until it has succeeded."""
    options = ["--from=alice", "--chain-id=mychain-1", "--gas=5000000", "--yes", "--output=json", KEYRING]
    digest = json.loads(wasmd("tx", *message, *options, f"--node={COMET_RPC}"))["txhash"]

    def has_succeeded() -> bool:
        with suppress(subprocess.CalledProcessError):
            return bool(query("tx", digest)["code"] == 0)
        return False

    wait_until(has_succeeded, WAIT_SECONDS, f"the transaction {message}")


def deploy_queue() -> str:
    """Deploy the queue from wasmd's own test data, put `ANSWER` into it, and return its address."""
    command = ["go", "list", "-C", str(ROOT / "examples/clients/cosmos/go"), "-m", "-f", "{{.Dir}}"]
    module = subprocess.check_output([*command, "github.com/CosmWasm/wasmd"], text=True, timeout=WAIT_SECONDS)
    send_under_comet("wasm", "store", f"{module.strip()}/x/wasm/keeper/testdata/queue.wasm")
    send_under_comet("wasm", "instantiate", "1", "{}", "--label=queue", "--no-admin")
    (address,) = query("wasm", "list-contract-by-code", "1")["contracts"]
    send_under_comet("wasm", "execute", address, json.dumps({"enqueue": {"value": ANSWER}}))
    return str(address)


def query_queue_on_rollup(url: str, address: str) -> bytes:
    """Return the response to the contract's query `sum`, whose request has two short fields."""
    request = b""
    for number, field in enumerate((address.encode(), b'{"sum":{}}'), start=1):
        request += bytes((number << 3 | 2, len(field))) + field
    with sdk.SyncClient(url) as client:
        response = client.query("hub", "query_module", "/cosmwasm.wasm.v1.Query/SmartContractState", request)
    return bytes.fromhex(response[2:])


def swap(terminal: Terminal) -> None:
    (expected,) = read_blocks("cosmos", "Swap with the chain", "text")
    assert terminal.enter("python swap.py").output.split() == expected.split()


def send_junk(devnet: Devnet) -> None:
    """Cause blocks as a stranger would."""
    with devnet.client() as client:
        stranger = sdk.Account(client.get_dev_accounts()[-1].seed)
        for _ in range(10):
            builder = sdk.BundleBuilder(client.fetch_genesis()).add_transactions("hub", stranger, [b"junk"], gas=50_000)
            client.transact(builder, stranger, plain=True)


def send_late_swap(devnet: Devnet, program: str) -> bytes:
    """Send a swap for which `hub` votes, but which commits only once `slow` has resumed. Return its id."""
    definitions: dict[str, Any] = {}
    exec(program.partition("with Devnet")[0], definitions)
    with devnet.client() as client:
        accounts = {entry.name: sdk.Account(entry.seed) for entry in client.get_dev_accounts()}
        bob = accounts["bob"]
        payment = definitions["sign_payment"](client, PAYMENT, sdk.make_binding(bob.address))
        builder = sdk.BundleBuilder(client.fetch_genesis())
        builder.add_leg("slow", bob, [sdk.operation("transfer", "gold", accounts["alice"].address, 7)])
        builder.add_transactions("hub", bob, [payment], gas=definitions["GAS"])
        signed = sdk.sign_bundle(builder.build(bob, sequence=0, valid_from=client.get_status().height), [bob])
        devnet.pause("slow-0")
        client.send(signed)

        def has_verdict() -> bool:
            receipt = devnet.call("val0", "seq_getBundleReceipt", id=f"0x{signed.id.hex()}")
            assert receipt["status"] in ("unknown", "pending"), receipt
            return bool(receipt["awaited_rollups"] == ["slow"])

        wait_until(has_verdict, WAIT_SECONDS, "the verdict of hub")
    return signed.id


def read_resolved_height(devnet: Devnet) -> int:
    """Return the height up to which the last executor reports all bundles of `hub` as decided."""
    (hub,) = [rollup for rollup in devnet.call("hub-0", "seq_status")["rollups"] if rollup["name"] == "hub"]
    return int(hub["resolved_height"])


@pytest.fixture
def environment(terminal: Terminal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Set the guide's variable, and put a `wasmd` on PATH that leaves no files outside the test's directory."""
    directory = tmp_path / "bin"
    directory.mkdir()
    command = shlex.join(make_confined_command(find_wasmd(STOCK), directory))
    (directory / STOCK).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    (directory / STOCK).chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    monkeypatch.setenv("CHECKOUT", str(ROOT))


@pytest.mark.usefixtures("environment")
@pytest.mark.guide("cosmos", "Move a running chain in", "Move the chain out")
def test_running_chain_moves_in_and_out_with_its_balances_contracts_and_parameters(terminal: Terminal) -> None:
    create_chain()
    comet = terminal.enter("wasmd start --home chain")
    queue = deploy_queue()
    terminal.stop(comet)
    terminal.follow("Move a running chain in", before="sequencer devnet")
    terminal.run("sequencer devnet", replace={"alpha,": "alpha,slow:executors=1,"})
    (program,) = read_blocks("cosmos", "Swap with the chain", "python")
    Path("swap.py").write_text(program)

    with Devnet.attach() as devnet:
        swap(terminal)
        devnet.kill("hub-0")
        swap(terminal)
        devnet.restart("hub-0")
        send_junk(devnet)
        devnet.wait_for_height(["hub-0"], devnet.get_height("val0"), WAIT_SECONDS)
        assert b'{"sum":%d}' % ANSWER in query_queue_on_rollup(devnet.get_url("hub-0"), queue)

        late_id = send_late_swap(devnet, program)
        terminal.follow("Move the chain out", before="seq_queryClient")
        noted_height = devnet.get_height("val0")
        assert read_resolved_height(devnet) < noted_height
        devnet.resume("slow-0")
        wait_until(lambda: read_resolved_height(devnet) > noted_height, WAIT_SECONDS, "the bundles of hub")
        with devnet.client() as client:
            assert client.wait_for_final(late_id).status.name == "COMMIT"
        terminal.follow("Move the chain out")

    before = read_json("before.json")
    bob = wasmd("keys", "show", "bob", "--address", KEYRING)
    assert read_json("after.json")["app_state"]["bank"]["supply"] == before["app_state"]["bank"]["supply"]
    assert int(query("bank", "balance", bob, "stake")["balance"]["amount"]) == FUNDS - 3 * PAYMENT
    assert query("wasm", "contract-state", "smart", queue, '{"sum":{}}')["data"] == {"sum": ANSWER}
    params = read_json("chain/config/genesis.json")["consensus"]["params"]  # wasmd's query omits the authority.
    assert params["authority"]["authority"] == wasmd("keys", "show", "alice", "--address", KEYRING)
    assert params["block"]["max_gas"] == "50000000"
    inflation = float(before["app_state"]["mint"]["minter"]["inflation"])
    assert float(query("mint", "inflation")["inflation"]) == pytest.approx(inflation, rel=0.001)

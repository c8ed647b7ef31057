"""The RPC server, the SDK and the CLI serve and check the stored claims of an epoch (S7-S9)."""

from dataclasses import replace
from pathlib import Path
from time import time

import pytest
import trio

from sequencer.api.claims import MAX_CLAIMS_PER_QUERY
from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.server import serve_rpc
from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.extensions.inbox import Deposit
from sequencer.sdk import Client
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.integration.cli.conftest import InstantNode, Shell
from tests.integration.rpc.conftest import RunningServer
from tests.support.core.claims import BRIDGE_GENESIS, PAYEE, RECOVERY, ClaimsHarness
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, make_leg
from tests.support.core.inbox import L1_SENDER
from tests.support.rpc_backend import InMemoryBackend

OTHER_ACCOUNTS = MAX_CLAIMS_PER_QUERY + 8


@pytest.fixture
def node() -> InMemoryBackend:
    """Return a node that has only the claims of epoch 0, in which Alice has withdrawn 10 of her 120 gwei."""
    chain = ClaimsHarness(replace(BRIDGE_GENESIS, time_ms=int(time()) * 1_000 - 1_000))
    deposits = [Deposit(L1_SENDER, ALPHA, number.to_bytes(32), 1) for number in range(OTHER_ACCOUNTS)]
    chain.enter(Deposit(L1_SENDER, ALPHA, ALICE, 100), Deposit(L1_SENDER, BETA, ALICE, 20), *deposits)
    chain.send(make_leg(ALPHA, Operation("withdraw", (PAYEE, 10))))
    backend = InMemoryBackend(chain.genesis)
    backend.claims[0] = (chain.close(), chain.certify_first_epoch())
    return backend


async def test_S9_node_with_an_alarm_serves_totals_and_all_pages_of_claims(
    node: InMemoryBackend, nursery: trio.Nursery
) -> None:
    node.alarm = "a fork"
    server = RunningServer(node, await nursery.start(serve_rpc, node, RpcConfig()))
    totals = await server.result("seq_getSolvency")
    assert isinstance(totals, dict)
    ether = totals["assets"][-1]
    assert [ether[name] for name in ("asset", "supply", "withdrawn", "balances")] == ["eth", "160", "10", "150"]
    await server.result("seq_getClaims", {"payee": "0x" + PAYEE.hex()})
    async with Client(server.url, node.amended_genesis) as client:
        proofs = [*await client.get_claims(PAYEE), *await client.get_claims(RECOVERY, 0)]
    assert len({proof.claim.id for proof in proofs}) == len(proofs) == OTHER_ACCOUNTS + 3
    assert {proof.compute_root() for proof in proofs} == {(bytes.fromhex(ether["root"][2:]), 160)}
    node.claims[2] = node.claims[0]
    errors = [await server.error("seq_getSolvency", {"epoch": epoch}) for epoch in (1, 3)]
    assert [error["data"] for error in errors] == [{"reason": "pruned"}, {"reason": "future"}]


async def test_missing_proof_of_a_token_does_not_deny_its_balance(node: InMemoryBackend, nursery: trio.Nursery) -> None:
    server = RunningServer(node, await nursery.start(serve_rpc, node, RpcConfig()))
    query = {"kind": "solvency", "address": "0x" + BOB.hex()}
    token = await server.error("seq_getProof", {**query, "asset": "0x" + "89" * 20})
    ether = await server.error("seq_getProof", {**query, "asset": "eth"})
    assert "only built-in assets and ether from the L1 have a solvency proof" in str(token["message"])
    assert str(ether["message"]).startswith("the claims of epoch 0 list no eth for this account")
    assert token["data"] == ether["data"] == {"reason": "unknown"}


async def test_S8_saved_proof_verifies_offline_until_it_is_altered(
    node: InMemoryBackend, nursery: trio.Nursery, shell: Shell, tmp_path: Path
) -> None:
    shell = replace(shell, url=f"http://127.0.0.1:{await nursery.start(serve_rpc, node, RpcConfig())}")
    file = tmp_path / "alice.proof"
    genesis = tmp_path / "bridge.bin"
    genesis.write_bytes(node.amended_genesis.to_bytes())
    fetch = ("proof", "get", "solvency", "--asset", "eth", "--out", str(file), "--address")
    assert (await shell.run_json(*fetch, "0x" + BOB.hex())).status != 0
    saved = await shell.run_json(*fetch, "0x" + ALICE.hex())
    assert (saved.result["balances"], saved.result["total"]) == ({"alpha": "90", "beta": "20"}, "160")
    assert (await shell.run("proof", "verify", str(file), "--genesis", str(genesis))).status == 0
    file.write_bytes(file.read_bytes().replace(RECOVERY + bytes([90]), RECOVERY + bytes([91])))
    assert (await shell.run("proof", "verify", str(file), "--genesis", str(genesis))).status == 1


async def test_S7_command_registers_an_exit_address_only_with_an_l1(shell: Shell, nursery: trio.Nursery) -> None:
    options = ("--from", "alice", "--to", "0x" + PAYEE.hex().upper())
    assert "needs the extension bridge" in (await shell.run_json("bridge", "set-exit", *options)).out

    network = generate_network(DevnetConfig(4, "alpha", 5))
    node = InstantNode(replace(network, genesis=replace(network.genesis, l1=BRIDGE_GENESIS.l1)))
    shell = replace(shell, node=node, url=f"http://127.0.0.1:{await nursery.start(serve_rpc, node, RpcConfig())}")
    assert (await shell.run_json("bridge", "set-exit", *options)).result["status"] == "committed"
    alice = next(account for account in shell.node.network.accounts if account.name == "alice")
    assert shell.node.engine.state.system.get(f"exit/{alice.address.hex()}") == PAYEE
    assert (await shell.run_json("bridge", "set-exit", "--from", "alice", "--to", "bob")).status == 2

"""The SDK and `sequencer stake accuse` stake and slash through a real RPC server (K1-K4)."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from sequencer.api.keys import write_key
from sequencer.protocol.chain.evidence import Equivocation, encode_evidence
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.sdk import Account, Client, make_registration
from tests.integration.rpc.conftest import RunningServer, serve
from tests.integration.sdk.test_client import producing_blocks
from tests.support.core.staking import UNIT, make_seed, make_signer
from tests.support.rpc_backend import InMemoryBackend, make_evidence

ALICE = Account(make_seed("alice"))


@pytest.fixture
async def server(nursery: trio.Nursery) -> RunningServer:
    return await serve(nursery, InMemoryBackend())


async def test_K1c_stake_is_listed_as_a_candidate_once_it_has_keys(server: RunningServer) -> None:
    genesis = server.node.amended_genesis
    async with Client(server.url, genesis) as client, producing_blocks(server.node):
        await client.bond(ALICE, 3 * UNIT)
        await client.unbond(ALICE, UNIT)
        (before,) = (await client.get_stakes(ALICE.address)).stakes
        assert len((await client.get_stakes()).stakes) == 4
        keys = PrivateKeys(make_signer("eve"), make_seed("l1"), make_seed("decryption"))
        hosts = [make_signer(role) for role in ("votes", "data", "open")]
        await client.set_keys(ALICE, make_registration(genesis.network_id, ALICE.address, "eve", keys, hosts))
        listed = await client.get_stakes()
    release_epoch = 2 + genesis.parameters.unbonding_epochs
    assert (before.name, before.bonded, before.unbonding, before.release_epoch) == (None, 2 * UNIT, UNIT, release_epoch)
    assert [(each.name, each.power) for each in listed.stakes[:1]] == [("eve", 0)]
    assert ([each.next_power for each in listed.stakes[1:]], listed.total_staked) == ([1] * 4, 7 * UNIT)
    await server.result("seq_getStakes")


async def test_K3_evidence_file_slashes_its_signer_once_and_nobody_else(server: RunningServer) -> None:
    evidence = make_evidence(server.node.amended_genesis, 3)
    assert isinstance(evidence, Equivocation)
    async with Client(server.url, server.node.amended_genesis) as client, producing_blocks(server.node):
        for signer in (2, 9):
            with pytest.raises(VerificationError):
                await client.accuse(
                    ALICE, encode_evidence(replace(evidence, first=replace(evidence.first, signer=signer)))
                )
        first, second = [await client.accuse(ALICE, encode_evidence(evidence)) for _ in range(2)]
        (slashing,) = await client.get_slashings()
        assert await client.get_slashings(1) == []
        stakes = (await client.get_stakes()).stakes
    assert (first.status, second.status) == (Status.COMMIT, Status.ABORT)
    assert (slashing.name, slashing.rule, slashing.accuser, slashing.reward) == (
        "val1",
        "X1",
        ALICE.address,
        UNIT // 20,
    )
    assert [(each.name, each.power) for each in stakes if each.is_slashed] == [("val1", 1)]
    await server.result("seq_getSlashings")


async def test_K3_command_submits_the_json_that_seq_get_evidence_returns(server: RunningServer, tmp_path: Path) -> None:
    server.node.evidence = (make_evidence(server.node.amended_genesis, 3),)
    (tmp_path / "evidence.json").write_text(json.dumps(await server.call("seq_getEvidence")))
    write_key(tmp_path / "alice.pem", make_seed("alice"))
    command = [sys.executable, "-m", "sequencer", "stake", "accuse", "evidence.json", "--key", "./alice.pem"]
    async with producing_blocks(server.node):
        with trio.fail_after(120):
            process = await trio.run_process(
                [*command, "--rpc", server.url, "--json"], cwd=tmp_path, capture_stdout=True, stdin=subprocess.DEVNULL
            )
    assert json.loads(process.stdout)["status"] == "committed"
    assert server.node.engine.state.system.get("slashings") == 1

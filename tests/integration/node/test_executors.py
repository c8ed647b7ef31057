"""Bundles across the embedded rollup alpha and the external rollup gamma, whose executors run as real nodes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api.mnemonic import derive_key
from sequencer.node.executor.payloads import PAYLOADS_FILE, read_page
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.bundle import AccessMode, Bundle, Equals
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.wrapper import make_plain_leg
from sequencer.protocol.light import VerifiedCertificate, VerifiedReceipt
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from tests.support.geth import needs_geth
from tests.support.node_cluster import NAMES, NodeCluster

pytestmark = pytest.mark.slow

ROLLUPS = "alpha,gamma:key_value:executors=3"
DECIDE_WITHIN = 256


async def start(directory: Path, nursery: trio.Nursery, **options: object) -> NodeCluster:
    """Start four validators and three executors of gamma."""
    cluster = NodeCluster(directory, nursery, rollups=ROLLUPS, **options)  # type: ignore[arg-type]  # by name
    await cluster.start()
    await cluster.start(*cluster.executor_names)
    return cluster


async def send(cluster: NodeCluster, key: str, *, is_true: bool = True, nonce_key: int = 0) -> VerifiedReceipt:
    """Set `key` on both rollups in one bundle and return the receipt.

    `is_true=False` adds a failing condition on gamma.
    """
    alice = cluster.accounts["alice"]
    conditions = () if is_true else (Equals(key, 7),)
    access = ((key, AccessMode.WRITE),)
    async with cluster.nodes["val0"].client as client:
        account = await client.get_account(alice.address)
        builder = BundleBuilder(cluster.genesis)
        builder.add_leg("alpha", alice, [operation("set", key, 1)], (), access)
        builder.add_leg("gamma", alice, [operation("set", key, 1)], conditions, access)
        bundle = builder.build(
            alice, account.sequences[nonce_key], account.height, nonce_key=nonce_key, decide_within=DECIDE_WITHIN
        )
        return await client.send_and_wait(sign_bundle(bundle, [alice]), seconds=30)


async def read(cluster: NodeCluster, name: str, rollup: str, key: str) -> str | None:
    async with cluster.nodes[name].client as client:
        value: str | None = (await client.call("seq_getState", {"rollup": rollup, "key": key}))["value"]
    return value


async def test_bundle_across_embedded_and_external_rollups_is_atomic(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = await start(tmp_path, nursery)

    committed = await send(cluster, "kv/true")
    aborted = await send(cluster, "kv/false", is_true=False)

    assert (committed.status, aborted.status) == (Status.COMMIT, Status.ABORT)
    assert aborted.reason.startswith("NO:gamma:")
    await cluster.wait_for_height(await cluster.get_height("val0"), *NAMES, *cluster.executor_names)
    assert {await read(cluster, name, "alpha", "kv/true") for name in NAMES} == {"1"}
    assert {await read(cluster, name, "gamma", "kv/true") for name in cluster.executor_names} == {"1"}
    assert {await read(cluster, name, "alpha", "kv/false") for name in NAMES} == {None}
    assert {await read(cluster, name, "gamma", "kv/false") for name in cluster.executor_names} == {None}
    nursery.cancel_scope.cancel()


async def test_executors_restarted_during_a_pending_bundle_commit_it(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = await start(tmp_path, nursery)
    *dead, last = cluster.executor_names
    assert (await send(cluster, "kv/0")).status is Status.COMMIT
    await cluster.kill(*dead)
    outcomes: list[Status] = []

    async with trio.open_nursery() as sending:
        sending.start_soon(send_and_record, cluster, outcomes)
        with trio.fail_after(60):
            while not await has_pending_bundle(cluster, last):
                await trio.lowlevel.checkpoint()
        await cluster.kill(last)
        await cluster.start(*cluster.executor_names)

    assert outcomes == [Status.COMMIT]
    height = await cluster.get_height("val0")
    await cluster.wait_for_height(height, *NAMES, *cluster.executor_names)
    expected = await cluster.get_commitments("val0", height)
    for name in cluster.executor_names:
        assert await cluster.get_commitments(name, height) == expected
        assert await read(cluster, name, "gamma", "kv/1") == "1"
    nursery.cancel_scope.cancel()


async def send_and_record(cluster: NodeCluster, outcomes: list[Status]) -> None:
    outcomes.append((await send(cluster, "kv/1", nonce_key=1)).status)


async def has_pending_bundle(cluster: NodeCluster, name: str) -> bool:
    """Return whether the executor has an unresolved bundle on gamma."""
    height = await cluster.get_height(name)
    return bool((await get_rollup_status(cluster, name))["resolved_height"] < height)


async def get_rollup_status(cluster: NodeCluster, name: str) -> Any:
    """Return gamma's entry in a node's status."""
    return (await get_status(cluster, name))["rollups"][1]


async def get_status(cluster: NodeCluster, name: str) -> Any:
    async with cluster.nodes[name].client as client:
        return await client.call("seq_status", {})


async def test_one_byzantine_executor_of_three_does_not_change_outcomes(nursery: trio.Nursery, tmp_path: Path) -> None:
    cluster = await start(tmp_path, nursery, behaviours={"gamma-1": "false-attestations"})

    outcomes = [await send(cluster, "kv/true"), await send(cluster, "kv/false", is_true=False)]

    assert [outcome.status for outcome in outcomes] == [Status.COMMIT, Status.ABORT]
    assert outcomes[1].reason.startswith("NO:gamma:NOT_EQUAL@")
    with trio.fail_after(60):  # The other two executors may have decided both bundles before this one has seen them.
        while not sum(await cluster.get_metrics("gamma-1", 'event="gossip_verdicts_published"')):
            await trio.lowlevel.checkpoint()
    nursery.cancel_scope.cancel()


async def test_A12_false_certified_verdict_commits_and_freezes_the_honest_executor(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    behaviours = dict.fromkeys(("gamma-1", "gamma-2"), "false-attestations")
    cluster = await start(tmp_path, nursery, behaviours=behaviours)

    outcome = await send(cluster, "kv/false", is_true=False)

    assert outcome.status is Status.COMMIT
    await cluster.wait_for_height(outcome.decided_height, "val0", "gamma-0")
    assert (await get_rollup_status(cluster, "gamma-0"))["is_frozen"]
    assert not (await get_rollup_status(cluster, "val0"))["is_frozen"]
    assert await read(cluster, "val0", "alpha", "kv/false") == "1"
    await cluster.kill("gamma-0")
    await cluster.start("gamma-0")
    bundle_id, alarm = f"0x{outcome.bundle_id.hex()}", (await get_status(cluster, "gamma-0"))["alarm"]
    assert all(name in alarm for name in (bundle_id, *behaviours))
    with pytest.raises(ResponseError, match=bundle_id) as error:
        await read(cluster, "gamma-0", "gamma", "kv/false")
    assert error.value.data["executors"] == []
    async with cluster.nodes["gamma-0"].client as client:
        evidence = (await client.call("seq_getEvidence", {}))[-1]
        certificate = (await client.get_evidence())[-1]
    assert (evidence["bundle_id"], evidence["executors"]) == (bundle_id, list(behaviours))
    assert isinstance(certificate, VerifiedCertificate)
    assert certificate.executors == tuple(behaviours)
    nursery.cancel_scope.cancel()


@pytest.mark.parametrize("role", ["executor", "validator"])
async def test_status_reports_which_rollups_a_node_executes(nursery: trio.Nursery, tmp_path: Path, role: str) -> None:
    cluster = await start(tmp_path, nursery)
    name = cluster.executor_names[0] if role == "executor" else "val0"
    async with cluster.nodes[name].client as client:
        status = await client.call("seq_status", {})
    assert (status["role"], status["executes"]) == (role, "gamma" if role == "executor" else None)
    assert [rollup["is_executed"] for rollup in status["rollups"]] == [True, role == "executor"]
    if role == "validator":
        with pytest.raises(ResponseError, match=r"code -32006"):
            await read(cluster, name, "gamma", "kv/x")
    nursery.cancel_scope.cancel()


async def wait_until_pruned(cluster: NodeCluster, height: int) -> None:
    with trio.fail_after(60):
        while (await get_status(cluster, "val0"))["oldest_height"] <= height + 1:
            await trio.lowlevel.checkpoint()


async def wait_for_problem(cluster: NodeCluster, name: str, text: str) -> None:
    with trio.fail_after(60):
        while text not in ((await get_status(cluster, name))["sync_state"] or ""):
            await trio.lowlevel.checkpoint()


async def restart_with_peers(cluster: NodeCluster, name: str, *peers: str) -> None:
    await cluster.kill(name)
    urls = [addresses.rpc for peer in peers if (addresses := cluster.nodes[peer].addresses)]
    change_setting(cluster.get_home(name), "executor.peers", json.dumps(urls))
    await cluster.start(name)


async def test_A49_only_executor_returns_with_its_own_state_after_its_blocks_were_pruned(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), retain_heights=20, rollups="alpha,gamma:key_value:executors=1")
    await cluster.start("val0", "gamma-0")
    assert (await send(cluster, "kv/before")).status is Status.COMMIT
    await cluster.wait_for_height(await cluster.get_height("val0"), "gamma-0")
    await cluster.kill("gamma-0")
    await wait_until_pruned(cluster, await cluster.get_height("val0"))

    await cluster.start("gamma-0")

    await cluster.wait_for_height(await cluster.get_height("val0"), "gamma-0")
    assert await read(cluster, "gamma-0", "gamma", "kv/before") == "1"
    assert (await send(cluster, "kv/after")).status is Status.COMMIT
    nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_empty", [False, True], ids=["old_home", "empty_home"])
async def test_A49_executor_that_missed_commits_downloads_the_state_and_signs_again(
    nursery: trio.Nursery, tmp_path: Path, is_empty: bool
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), retain_heights=20, rollups=ROLLUPS)
    late, *others = cluster.executor_names
    if is_empty:  # They then have no snapshot at the height of the validator's.
        for name in others:
            change_setting(cluster.get_home(name), "storage.retain_heights", "10000")
    await cluster.start("val0", *others, *([] if is_empty else [late]))
    assert (await send(cluster, "kv/before")).status is Status.COMMIT
    if not is_empty:
        await cluster.kill(late)
    assert (await send(cluster, "kv/missed")).status is Status.COMMIT
    await wait_until_pruned(cluster, await cluster.get_height("val0"))

    await cluster.start(late)
    await wait_for_problem(cluster, late, "list the RPC URLs of its other executors in executor.peers")
    await restart_with_peers(cluster, late, "val0", *others)

    await cluster.wait_for_height(await cluster.get_height("val0"), late)
    await cluster.kill(others[0])
    assert (await send(cluster, "kv/after")).status is Status.COMMIT
    await cluster.kill(late)
    await cluster.start(late)
    await cluster.wait_for_height(await cluster.get_height("val0"), late)
    assert [await read(cluster, late, "gamma", f"kv/{key}") for key in ("before", "missed", "after")] == ["1"] * 3
    nursery.cancel_scope.cancel()


async def test_A49_latest_block_of_an_external_evm_rollup_survives_state_sync_and_a_restart(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), retain_heights=20, rollups="gamma:evm:executors=3")
    late, first, second = cluster.executor_names

    async def read_latest(name: str) -> list[Any]:
        await cluster.wait_for_height(await cluster.get_height("val0"), name)
        async with cluster.nodes[name].client as client:
            block = await EvmClient(client).request("gamma", "eth_getBlockByNumber", "latest", True)
            return [block, await EvmClient(client).request("gamma", "eth_getBlockReceipts", block["hash"])]

    await cluster.start("val0", first, second)
    async with cluster.nodes[first].client as client:
        await EvmClient(client).transact(Call("gamma", bytes(20), value=1, key=derive_key(0)), seconds=60)
    expected = await read_latest(second)
    assert len(expected[0]["transactions"]) == 1
    await cluster.kill(second)
    await wait_until_pruned(cluster, await cluster.get_height("val0"))

    await cluster.start(second, late)
    assert await read_latest(second) == expected  # It has kept its own state.
    await restart_with_peers(cluster, late, first, second)
    assert await read_latest(late) == expected
    await restart_with_peers(cluster, late)
    assert await read_latest(late) == expected
    nursery.cancel_scope.cancel()


async def pay_on_geth(cluster: NodeCluster, nonce: int, *executors: str) -> None:
    """Send a plain transaction to the geth rollup gamma, and wait until these executors have certified its block."""
    alice, genesis = cluster.accounts["alice"], cluster.genesis
    rollup = genesis.get_rollup_by_name("gamma")
    payment = Transaction(chain_id=rollup.chain_id, nonce=nonce, gas=21_000, to=bytes(20), max_fee_per_gas=10**10)
    legs = (make_plain_leg(rollup.id, [signed := sign_transaction(payment, derive_key(0))], alice.address),)
    async with cluster.nodes["val0"].client as client:
        account = await client.get_account(alice.address)
        window = account.height, 2**40
        bundle = Bundle(genesis.network_id, alice.address, 0, account.sequences[0], *window, 0, (), legs)
        await client.send(sign_bundle(bundle, [alice]))
        with trio.fail_after(120):
            for name in executors:
                path = cluster.get_home(name) / PAYLOADS_FILE
                while signed.raw not in b"".join(read_page(path, 1, nonce + 1)):
                    await cluster.get_height(name)  # This fails if the executor has stopped.
            changed = 0
            certified = 0
            while certified <= changed:  # The block is sealed at a later height than its transaction.
                changed = int(await read(cluster, "val0", "system", f"changed/{rollup.id}") or 0)
                certified = int(await read(cluster, "val0", "system", f"certified/{rollup.id}") or 0)


@needs_geth
async def test_A37_executor_of_geth_joins_with_an_empty_home_after_pruning(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    cluster = NodeCluster(tmp_path, nursery, ("val0",), retain_heights=20, rollups="gamma:geth:executors=3")
    late, *others = cluster.executor_names
    await cluster.start("val0", *others)
    await pay_on_geth(cluster, 0, *others)
    await wait_until_pruned(cluster, await cluster.get_height("val0"))
    urls = [addresses.rpc for peer in others if (addresses := cluster.nodes[peer].addresses)]
    change_setting(cluster.get_home(late), "executor.peers", json.dumps(urls))

    await cluster.start(late)

    await cluster.wait_for_height(await cluster.get_height("val0"), late)
    await cluster.kill(others[0])
    await pay_on_geth(cluster, 1, late, others[1])
    nursery.cancel_scope.cancel()

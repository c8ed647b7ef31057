"""Bundles across the embedded rollup alpha and the external rollup gamma, whose executors run as real nodes."""

import json
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api.mnemonic import derive_key
from sequencer.node.extensions.execution_clients.block_store import BLOCKS_FILE, read_page
from sequencer.node.home.home import change_setting
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.bundle import AccessMode, Bundle, Equals
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import VerifiedCertificate, VerifiedReceipt
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.virtual.world import World
from tests.support.geth import needs_geth
from tests.support.homes import Homes
from tests.support.node_calls import get_commitments, get_height, get_metrics, wait_for_height
from tests.support.waiting import sleep_between_polls

NAMES = ("val0", "val1")
ROLLUPS = "alpha,gamma:key_value:executors=3"


async def start(directory: Path, world: World, **options: object) -> Homes:
    """Start two validators and three executors of gamma, with a timeout that outlasts their restarts."""
    parameters = {"timeout_ticks": 256}
    homes = Homes(directory, world, NAMES, rollups=ROLLUPS, parameters=parameters, **options)  # type: ignore[arg-type]  # by name
    await homes.start()
    await homes.start(*homes.executor_names)
    return homes


async def send(homes: Homes, key: str, *, is_true: bool = True, nonce_key: int = 0) -> VerifiedReceipt:
    """Set `key` on both rollups in one bundle and return the receipt.

    `is_true=False` adds a failing condition on gamma.
    """
    alice = homes.accounts["alice"]
    conditions = () if is_true else (Equals(key, 7),)
    access = ((key, AccessMode.WRITE),)
    async with homes.client("val0") as client:
        account = await client.get_account(alice.address)
        builder = BundleBuilder(homes.genesis)
        builder.add_leg("alpha", alice, [operation("set", key, 1)], (), access)
        builder.add_leg("gamma", alice, [operation("set", key, 1)], conditions, access)
        bundle = builder.build(alice, account.sequences[nonce_key], account.height, nonce_key=nonce_key)
        return await client.send_and_wait(sign_bundle(bundle, [alice]), seconds=30)


async def read(homes: Homes, name: str, rollup: str, key: str) -> str | None:
    async with homes.client(name) as client:
        value: str | None = (await client.call("seq_getState", {"rollup": rollup, "key": key}))["value"]
    return value


async def test_executors_restarted_during_a_pending_bundle_commit_it(world: World, tmp_path: Path) -> None:
    homes = await start(tmp_path, world)
    *dead, last = homes.executor_names
    assert (await send(homes, "kv/0")).status is Status.COMMIT
    await homes.kill(*dead)
    outcomes: list[Status] = []

    async with trio.open_nursery() as sending:
        sending.start_soon(send_and_record, homes, outcomes)
        with trio.fail_after(60):
            while not await has_pending_bundle(homes, last):
                await sleep_between_polls()
        await homes.kill(last)
        await homes.start(*homes.executor_names)

    assert outcomes == [Status.COMMIT]
    height = await get_height(homes, "val0")
    await wait_for_height(homes, height, *NAMES, *homes.executor_names)
    expected = await get_commitments(homes, "val0", height)
    for name in homes.executor_names:
        assert await get_commitments(homes, name, height) == expected
        assert await read(homes, name, "gamma", "kv/1") == "1"


async def send_and_record(homes: Homes, outcomes: list[Status]) -> None:
    outcomes.append((await send(homes, "kv/1", nonce_key=1)).status)


async def has_pending_bundle(homes: Homes, name: str) -> bool:
    """Return whether the executor has an unresolved bundle on gamma."""
    height = await get_height(homes, name)
    return bool((await get_rollup_status(homes, name))["resolved_height"] < height)


async def get_rollup_status(homes: Homes, name: str) -> Any:
    """Return gamma's entry in a node's status."""
    return (await get_status(homes, name))["rollups"][1]


async def get_status(homes: Homes, name: str) -> Any:
    async with homes.client(name) as client:
        return await client.call("seq_status", {})


async def test_one_byzantine_executor_of_three_does_not_change_outcomes(world: World, tmp_path: Path) -> None:
    homes = await start(tmp_path, world, behaviours={"gamma-1": "false_attestations"})

    outcomes = [await send(homes, "kv/true"), await send(homes, "kv/false", is_true=False)]

    assert [outcome.status for outcome in outcomes] == [Status.COMMIT, Status.ABORT]
    assert outcomes[1].reason.startswith("NO:gamma:NOT_EQUAL@")
    with trio.fail_after(60):  # The other two executors may have decided both bundles before this one has seen them.
        while not sum(await get_metrics(homes, "gamma-1", 'event="gossip_verdicts_published"')):
            await sleep_between_polls()


async def test_A12_false_certified_verdict_commits_and_freezes_the_honest_executor(
    world: World, tmp_path: Path
) -> None:
    behaviours = dict.fromkeys(("gamma-1", "gamma-2"), "false_attestations")
    homes = await start(tmp_path, world, behaviours=behaviours)

    outcome = await send(homes, "kv/false", is_true=False)

    assert outcome.status is Status.COMMIT
    await wait_for_height(homes, outcome.decided_height, "val0", "gamma-0")
    assert (await get_rollup_status(homes, "gamma-0"))["is_frozen"]
    assert not (await get_rollup_status(homes, "val0"))["is_frozen"]
    assert await read(homes, "val0", "alpha", "kv/false") == "1"
    await homes.kill("gamma-0")
    await homes.start("gamma-0")
    bundle_id = f"0x{outcome.bundle_id.hex()}"
    alarm = (await get_status(homes, "gamma-0"))["alarm"]
    assert all(name in alarm for name in (bundle_id, *behaviours))
    with pytest.raises(ResponseError, match=bundle_id) as error:
        await read(homes, "gamma-0", "gamma", "kv/false")
    assert error.value.data["executors"] == []
    async with homes.client("gamma-0") as client:
        listed = await client.call("seq_getEvidence", {})  # These executors certify false roots too.
        index = [evidence.get("bundle_id") for evidence in listed].index(bundle_id)
        certificate = (await client.get_evidence())[index]
    assert listed[index]["executors"] == list(behaviours)
    assert isinstance(certificate, VerifiedCertificate)
    assert certificate.executors == tuple(behaviours)


@pytest.mark.parametrize("role", ["executor", "validator"])
async def test_status_reports_which_rollups_a_node_executes(world: World, tmp_path: Path, role: str) -> None:
    homes = await start(tmp_path, world)
    name = homes.executor_names[0] if role == "executor" else "val0"
    async with homes.client(name) as client:
        status = await client.call("seq_status", {})
    assert (status["role"], status["executes"]) == (role, "gamma" if role == "executor" else None)
    assert [rollup["is_executed"] for rollup in status["rollups"]] == [True, role == "executor"]
    if role == "validator":
        with pytest.raises(ResponseError, match=r"code -32006"):
            await read(homes, name, "gamma", "kv/x")


async def wait_until_pruned(homes: Homes, height: int) -> None:
    with trio.fail_after(60):
        while (await get_status(homes, "val0"))["oldest_height"] <= height + 1:
            await sleep_between_polls()


async def wait_for_problem(homes: Homes, name: str, text: str) -> None:
    with trio.fail_after(60):
        while text not in ((await get_status(homes, name))["sync_state"] or ""):
            await sleep_between_polls()


async def restart_with_peers(homes: Homes, name: str, *peers: str) -> None:
    await homes.kill(name)
    urls = [homes.get_url(peer) for peer in peers]
    change_setting(homes.get_home(name), "executor.peers", json.dumps(urls))
    await homes.start(name)


@pytest.mark.parametrize("is_empty", [False, True], ids=["old_home", "empty_home"])
async def test_A49_executor_that_missed_commits_downloads_the_state_and_signs_again(
    world: World, tmp_path: Path, is_empty: bool
) -> None:
    homes = Homes(tmp_path, world, ("val0",), retain_heights=20, rollups=ROLLUPS)
    late, *others = homes.executor_names
    if is_empty:  # They then have no snapshot at the height of the validator's.
        for name in others:
            change_setting(homes.get_home(name), "storage.retain_heights", "10000")
    await homes.start("val0", *others, *([] if is_empty else [late]))
    assert (await send(homes, "kv/before")).status is Status.COMMIT
    if not is_empty:
        await homes.kill(late)
    assert (await send(homes, "kv/missed")).status is Status.COMMIT
    await wait_until_pruned(homes, await get_height(homes, "val0"))

    await homes.start(late)
    await wait_for_problem(homes, late, "list its RPC URL in executor.peers")
    await restart_with_peers(homes, late, "val0", *others)

    await wait_for_height(homes, await get_height(homes, "val0"), late)
    await homes.kill(others[0])
    assert (await send(homes, "kv/after")).status is Status.COMMIT
    await homes.kill(late)
    await homes.start(late)
    await wait_for_height(homes, await get_height(homes, "val0"), late)
    assert [await read(homes, late, "gamma", f"kv/{key}") for key in ("before", "missed", "after")] == ["1"] * 3


async def test_A49_latest_block_of_an_external_evm_rollup_survives_state_sync_and_a_restart(
    world: World, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world, ("val0",), retain_heights=20, rollups="gamma:evm:executors=3")
    late, first, second = homes.executor_names

    async def read_latest(name: str) -> list[Any]:
        await wait_for_height(homes, await get_height(homes, "val0"), name)
        async with homes.client(name) as client:
            block = await EvmClient(client).request("gamma", "eth_getBlockByNumber", "latest", True)
            return [block, await EvmClient(client).request("gamma", "eth_getBlockReceipts", block["hash"])]

    await homes.start("val0", first, second)
    async with homes.client(first) as client:
        await EvmClient(client).transact(Call("gamma", bytes(20), value=1, key=derive_key(0)), seconds=60)
    expected = await read_latest(second)
    assert len(expected[0]["transactions"]) == 1
    await wait_until_pruned(homes, await get_height(homes, "val0"))
    await homes.start(late)
    await restart_with_peers(homes, late, first, second)
    assert await read_latest(late) == expected

    await homes.kill(second)
    await wait_until_pruned(homes, await get_height(homes, "val0"))
    await homes.start(second)
    assert await read_latest(second) == expected  # It has kept its own state.
    await restart_with_peers(homes, late)
    assert await read_latest(late) == expected


async def pay_on_geth(homes: Homes, nonce: int, *executors: str) -> None:
    """Send a plain transaction to the geth rollup gamma, and wait until these executors have certified its block."""
    alice = homes.accounts["alice"]
    genesis = homes.genesis
    rollup = genesis.get_rollup_by_name("gamma")
    payment = Transaction(chain_id=rollup.chain_id, nonce=nonce, gas=21_000, to=bytes(20), max_fee_per_gas=10**10)
    legs = (make_plain_leg(rollup.id, [signed := sign_transaction(payment, derive_key(0))], alice.address),)
    async with homes.client("val0") as client:
        account = await client.get_account(alice.address)
        window = account.height, 2**40
        bundle = Bundle(genesis.network_id, alice.address, 0, account.sequences[0], *window, (), legs, no_verdict=True)
        await client.send(sign_bundle(bundle, [alice]))
        with trio.fail_after(120):
            for name in executors:
                path = homes.get_home(name) / BLOCKS_FILE
                while signed.raw not in b"".join(read_page(path, 1, nonce + 1)):
                    await get_height(homes, name)  # This fails if the executor has stopped.
            changed = 0
            certified = 0
            while certified <= changed:  # The block is sealed at a later height than its transaction.
                changed = int(await read(homes, "val0", "system", f"changed/{rollup.id}") or 0)
                certified = int(await read(homes, "val0", "system", f"certified/{rollup.id}") or 0)


@pytest.mark.release
@needs_geth
async def test_A37_executor_of_geth_joins_with_an_empty_home_after_pruning(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, nursery, ("val0",), retain_heights=20, rollups="gamma:geth:executors=3")
    late, *others = homes.executor_names
    await homes.start("val0", *others)
    await pay_on_geth(homes, 0, *others)
    await wait_until_pruned(homes, await get_height(homes, "val0"))
    urls = [homes.get_url(peer) for peer in others]
    change_setting(homes.get_home(late), "executor.peers", json.dumps(urls))

    await homes.start(late)

    await wait_for_height(homes, await get_height(homes, "val0"), late)
    await homes.kill(others[0])
    await pay_on_geth(homes, 1, late, others[1])
    nursery.cancel_scope.cancel()

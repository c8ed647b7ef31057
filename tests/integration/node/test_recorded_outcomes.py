"""The logs and the metrics of every kind of node say what became of each bundle, exactly once."""

import json
from collections import Counter

import pytest

from sequencer import sdk
from sequencer.api.timestamps import format_time
from sequencer.node.monitoring.logs import ABORT_LOG_FILE, EVENT_LOG_FILE
from sequencer.node.monitoring.outcome_log import MAX_WARNINGS_PER_MINUTE
from sequencer.testing import wait_until
from tests.support.waiting import wait_virtual_time

NODES = ("val0", "gamma-0", "full0")
virtual_devnet = pytest.mark.devnet(1, "alpha,gamma:executors=1", full_nodes=1, time="virtual", seed=1)


def get_account(client, name):
    return next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == name)


def swap(client, silver=9):
    alice, bob = get_account(client, "alice"), get_account(client, "bob")
    builder = sdk.BundleBuilder(client.genesis)
    builder.add_leg("alpha", alice, [sdk.operation("transfer", "gold", bob.address, 7)])
    builder.add_leg("gamma", bob, [sdk.operation("transfer", "silver", alice.address, silver)])
    return client.transact(builder, alice, [bob])


def read_lines(devnet, node, file):
    return [json.loads(line) for line in (devnet.get_home(node) / file).read_text().splitlines()]


def read_events(devnet, node, name):
    return [event for event in read_lines(devnet, node, EVENT_LOG_FILE) if event["event"] == name]


def add_up_blocks(devnet, node):
    totals = Counter()
    for block in read_events(devnet, node, "block_executed"):
        totals.update({name: block[name] for name in ("committed", "aborted", "pending", "deliveries", "system")})
    return +totals


def count_outcomes(devnet, node):
    samples = devnet.get_metrics(node).items()
    return {tuple(name.split('"')[1::2]): count for name, count in samples if "outcomes_total" in name and count}


def catch_up(devnet):
    devnet.wait_for_height(NODES, devnet.get_height("val0") + 1)


@virtual_devnet
def test_every_node_records_commits_aborts_and_a_suspension(devnet):
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        client.fetch_genesis()
        for _ in range(3):
            swap(client)
        aborts = [swap(client, silver=10**9)]
        devnet.pause("gamma-0")
        aborts += [swap(client), swap(client)]
        trace = client.get_trace(aborts[1].bundle_id)
    devnet.heal()
    catch_up(devnet)

    for node in NODES:
        assert add_up_blocks(devnet, node) == {"committed": 3, "aborted": 3, "pending": 5}
        assert count_outcomes(devnet, node) == {
            ("bundle", "COMMIT"): 3,
            ("bundle", "NO"): 1,
            ("bundle", "TIMEOUT"): 1,
            ("bundle", "SUSPENDED"): 1,
        }
        lines = read_lines(devnet, node, ABORT_LOG_FILE)
        assert [(line["id"], line["reason"], line["height"]) for line in lines] == [
            (f"0x{receipt.bundle_id.hex()}", receipt.reason, receipt.decided_height) for receipt in aborts
        ]
        (timeout,) = read_events(devnet, node, "bundle_timed_out")
        (suspension,) = read_events(devnet, node, "rollup_suspended")
        (resumption,) = read_events(devnet, node, "rollup_resumed")
        assert (timeout["level"], timeout["id"], timeout["reason"]) == ("warning", lines[1]["id"], "TIMEOUT:gamma")
        assert (suspension["level"], suspension["rollup"], resumption["rollup"]) == ("warning", "gamma", "gamma")
        assert suspension["height"] == timeout["height"] < resumption["height"]

    assert format_time(trace.decided_at.time_ms) == lines[1]["timestamp"]
    assert f"at {format_time(trace.ordered_at.time_ms)}: ordered" in str(trace)
    assert f"{(trace.decided_at.time_ms - trace.ordered_at.time_ms) / 1_000:.3f} s later: aborted" in str(trace)


@virtual_devnet
def test_deliveries_and_system_transactions_are_counted_apart_from_bundles(devnet):
    with devnet.client() as client:
        alice, bob = get_account(client, "alice"), get_account(client, "bob")
        transfer = sdk.BundleBuilder(client.genesis)
        gamma = client.genesis.get_rollup_by_name("gamma").id
        transfer.add_leg("alpha", alice, [sdk.operation("send", gamma, "gold", bob.address, 1)])
        client.transact(transfer, alice)
        payment = sdk.BundleBuilder(client.genesis)
        payment.add_system_operation(alice, sdk.operation("pay", bob.address, 1))
        client.transact(payment, alice)
    wait_until(lambda: ("delivery", "COMMIT") in count_outcomes(devnet, "val0"), 30, "the delivery")
    catch_up(devnet)
    for node in NODES:
        assert add_up_blocks(devnet, node) == {"committed": 1, "deliveries": 1, "system": 1}
        assert count_outcomes(devnet, node) == {(kind, "COMMIT"): 1 for kind in ("bundle", "delivery", "system")}


@virtual_devnet
def test_restarts_neither_repeat_nor_lose_a_block(devnet):
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        client.fetch_genesis()
        swap(client)
        catch_up(devnet)
        for node in NODES:  # A node that stores a block and dies has not recorded it.
            devnet.stall_writes(node)
            wait_virtual_time(1)
            devnet.kill(node)
            devnet.restart(node)
        devnet.heal()
        swap(client, silver=10**9)
    catch_up(devnet)
    for node in NODES:
        assert count_outcomes(devnet, node) == {("bundle", "NO"): 1}
        assert sum(count for name, count in devnet.get_metrics(node).items() if "verdict_paths" in name) == 1
        devnet.power_cut(node)
        devnet.restart(node)
    devnet.heal()
    catch_up(devnet)
    for node in NODES:
        heights = [block["height"] for block in read_events(devnet, node, "block_executed")]
        assert heights == list(range(1, len(heights) + 1))
        assert (count_outcomes(devnet, node), len(read_lines(devnet, node, ABORT_LOG_FILE))) == ({}, 1)


@virtual_devnet
def test_flood_of_timeouts_causes_few_warnings_and_each_is_on_record(devnet):
    count = 2 * MAX_WARNINGS_PER_MINUTE + 5
    devnet.pause("gamma-0")
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        client.fetch_genesis()
        alice = get_account(client, "alice")
        for sequence in range(count):
            builder = sdk.BundleBuilder(client.genesis)
            builder.add_leg("gamma", alice, [sdk.operation("set", f"kv/{sequence}", 1)])
            bundle = builder.build(alice, sequence=sequence, valid_from=devnet.get_height("val0"))
            client.send(sdk.SignedBundle(bundle, (alice.sign(bundle),)))
    wait_until(lambda: len(read_lines(devnet, "val0", ABORT_LOG_FILE)) == count, 120, "the aborts")
    timeouts = count_outcomes(devnet, "val0")["bundle", "TIMEOUT"]
    warnings = devnet.get_output_path("val0").read_text().count("bundle_timed_out")
    assert MAX_WARNINGS_PER_MINUTE <= warnings <= 2 * MAX_WARNINGS_PER_MINUTE < timeouts

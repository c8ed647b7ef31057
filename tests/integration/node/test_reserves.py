"""Two of three executors certify a burn of funds that do not exist, on real nodes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import trio

from sequencer.cli.main import main
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.light import VerifiedState, verify_file
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from tests.support.node_cluster import NodeCluster


async def test_A24_A12_false_burn_leaves_pool_and_reserves_intact_and_is_logged(
    nursery: trio.Nursery, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    behaviours = dict.fromkeys(("gamma-0", "gamma-1"), "false-attestations")
    cluster = NodeCluster(
        tmp_path, nursery, ("val0",), rollups="alpha,beta,gamma:transfer:executors=3", behaviours=behaviours
    )
    await cluster.start("val0", *cluster.executor_names)
    alice, amount, builder = cluster.accounts["alice"], 10**18, BundleBuilder(cluster.genesis)
    swap = operation("swap", "gold", "silver", amount // 2, 0)
    builder.add_leg("gamma", alice, [operation("burn", "gold", amount)])
    builder.add_leg("beta", alice, [operation("mint", "gold", alice.address, amount), swap])

    async with cluster.nodes["val0"].client as client:
        receipt = await client.send_and_wait(sign_bundle(builder.build(alice, 0, 0, decide_within=256), [alice]), 60)
        pool = await client.call("seq_getState", {"rollup": "beta", "key": "pool/gold-silver/silver"})
        proof = await client.call("seq_getProof", {"kind": "state", "rollup": "system", "key": "reserve/3/gold"})
        await trio.to_thread.run_sync(main, ["query", "reserves", "gold", "--rpc", client.endpoint.url, "--json"])

    assert (receipt.reason, pool["value"]) == ("RESERVE:gamma", "100000000")
    held = sum(int(value) for key, value in cluster.genesis.get_rollup(3).state if key.startswith("balance/gold/"))
    proven = verify_file(bytes.fromhex(proof["proof"][2:]), cluster.genesis, verify_ed25519)
    assert isinstance(proven, VerifiedState)
    assert proven.value == int(json.loads(capsys.readouterr().out)["rollups"]["gamma"]) == held
    await cluster.wait_for_height(receipt.decided_height + 1, "gamma-2")
    async with cluster.nodes["gamma-2"].client as client:
        assert receipt.bundle_id.hex() in ((await client.get_status()).alarm or "")
    await cluster.kill("gamma-2")
    alarms = [line["reason"] for line in cluster.read_log("gamma-2") if line["event"] == "alarm"]
    assert any(all(name in alarm for name in (receipt.bundle_id.hex(), *behaviours)) for alarm in alarms)
    nursery.cancel_scope.cancel()

"""Conservation: no rollup pays out more than it holds, even if its executors certify a false burn."""

import json
from pathlib import Path

import pytest
import trio

from sequencer.cli.main import main
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.light import VerifiedState, verify_file
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.testing.devnet.virtual.world import World
from tests.support.homes import Homes
from tests.support.node_calls import read_log, wait_for_height


async def test_A24_A12_false_burn_leaves_pool_and_reserves_intact_and_is_logged(
    world: World, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    behaviours = dict.fromkeys(("gamma-0", "gamma-1"), "false_attestations")
    homes = Homes(tmp_path, world, ("val0",), rollups="alpha,beta,gamma:transfer:executors=3", behaviours=behaviours)
    await homes.start("val0", *homes.executor_names)
    alice = homes.accounts["alice"]
    amount = 10**18
    builder = BundleBuilder(homes.genesis)
    swap = operation("swap", "gold", "silver", amount // 2, 0)
    builder.add_leg("gamma", alice, [operation("burn", "gold", amount)])
    builder.add_leg("beta", alice, [operation("mint", "gold", alice.address, amount), swap])

    async with homes.client("val0") as client:
        receipt = await client.send_and_wait(sign_bundle(builder.build(alice, 0, 0), [alice]), 60)
        pool = await client.call("seq_getState", {"rollup": "beta", "key": "pool/gold-silver/silver"})
        proof = await client.call("seq_getProof", {"kind": "state", "rollup": "system", "key": "reserve/3/gold"})
        await trio.to_thread.run_sync(main, ["query", "reserves", "gold", "--rpc", client.endpoint.url, "--json"])

    assert (receipt.reason, pool["value"]) == ("RESERVE:gamma", "100000000")
    held = sum(int(value) for key, value in homes.genesis.get_rollup(3).state if key.startswith("balance/gold/"))
    proven = verify_file(bytes.fromhex(proof["proof"][2:]), homes.genesis, verify_ed25519)
    assert isinstance(proven, VerifiedState)
    assert proven.value == int(json.loads(capsys.readouterr().out)["rollups"]["gamma"]) == held
    await wait_for_height(homes, receipt.decided_height + 1, "gamma-2")
    async with homes.client("gamma-2") as client:
        assert receipt.bundle_id.hex() in ((await client.get_status()).alarm or "")
    await homes.kill("gamma-2")
    alarms = [line["reason"] for line in read_log(homes, "gamma-2") if line["event"] == "alarm"]
    assert any(all(name in alarm for name in (receipt.bundle_id.hex(), *behaviours)) for alarm in alarms)

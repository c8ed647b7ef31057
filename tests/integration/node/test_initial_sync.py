"""A node that has started with an empty store serves no state until it has caught up."""

from __future__ import annotations

from typing import Any

import pytest

from sequencer import sdk
from sequencer.api.min_height import BEHIND_REASON
from sequencer.node.rpc.methods import HANDLERS
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call_batch

PAYEE = bytes([7]) * 32
PAYMENTS = 22
OPEN_METHODS = {
    *("seq_status", "seq_votes", "seq_getEvidence", "seq_genesis", "seq_subscribe", "rpc.discover", "dev_accounts"),
    *("seq_getBlock", "seq_getBlocks", "seq_validators", "seq_getEpochChanges", "seq_getClaims", "seq_getSolvency"),
    "dev_getRoots",
}


def request(devnet: Devnet, method: str, **parameters: object) -> dict[str, Any]:
    (response,) = call_batch(devnet.get_url("public"), method, [parameters], 30)
    return response


def is_refused(response: dict[str, Any]) -> bool:
    data = response.get("error", {}).get("data") or {}
    return data.get("reason") == BEHIND_REASON


def read_gold(devnet: Devnet) -> int | None:
    response = request(devnet, "seq_getBalances", rollup="gamma", address="0x" + PAYEE.hex())
    return None if is_refused(response) else int(response["result"]["balances"].get("gold", 0))


@pytest.mark.devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1)
def test_node_that_has_lost_its_blocks_refuses_all_reads_of_state_and_then_serves_no_older_one(devnet: Devnet) -> None:
    devnet.add_rollup_node("public", "gamma")
    with devnet.client() as client:
        account = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "load0")
        for _ in range(PAYMENTS):
            builder = sdk.BundleBuilder(client.genesis)
            builder.add_leg("gamma", account, [sdk.operation("transfer", "gold", PAYEE, 1)])
            client.transact(builder, account)
    wait_until(lambda: read_gold(devnet) == PAYMENTS, 30, "the last payment")

    devnet.kill("public")
    home = devnet.get_home("public")
    for path in [*home.glob("index.sqlite*"), *home.glob("blocks/*"), *home.glob("snapshots/*")]:
        path.unlink()
    devnet.kill("val0")
    devnet.kill("gamma-0")
    devnet.restart("public")
    assert {method for method in HANDLERS if not is_refused(request(devnet, method))} == OPEN_METHODS

    def has_caught_up() -> bool:
        gold = read_gold(devnet)
        assert gold in (None, PAYMENTS)
        return gold is not None

    devnet.restart("val0")
    devnet.delay("val0", 300)
    wait_until(has_caught_up, 60, "the end of the initial sync")

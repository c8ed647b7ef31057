"""An Ethereum transaction that has run is not called invalid after an upgrade has lowered the cap on gas."""

from typing import Literal

import pytest

from sequencer.api.encoding import to_hex
from sequencer.sdk import ResponseError
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet
from tests.support.tools import needs_engine

GAS = 20_000_000


@needs_engine
@pytest.mark.parametrize("profile", ["development", "public"])
def test_transaction_that_has_run_gets_the_answer_that_it_got_before_the_upgrade(
    profile: Literal["development", "public"],
) -> None:
    options = ["--epoch-seconds", "2", "--param", f"evm_max_item_gas={GAS}"]
    with Devnet(1, "inner:evm", options=options, profile=profile, time="virtual", seed=1) as devnet:
        with SyncEvmClient(devnet.get_url("val0")) as evm:
            call = Call("inner", bytes([7]) * 20, key=derive_key(0), gas=GAS)
            plain, bundle = evm.transact(call).item, evm.send_bundle([call]).item
            unsent = evm.sign_transaction(call)
        devnet.schedule_upgrade(f"evm_max_item_gas={GAS - 1}")
        devnet.wait_for_upgrade()
        with SyncEvmClient(devnet.get_url("val0")) as evm:
            for item, message in ((plain, "nonce too low"), (unsent, "gas limit too high")):
                with pytest.raises(ResponseError, match=message):
                    evm.request("inner", "eth_sendRawTransaction", item.transactions[0].raw)
        transactions = [{"item": to_hex(item.item_bytes)} for item in (plain, bundle, unsent)]
        results = devnet.call("val0", "seq_sendTransactions", transactions=transactions)["results"]
    assert [result["status"] for result in results] == ["accepted", "accepted", "rejected"]
    assert [result["id"] for result in results[:2]] == [to_hex(plain.id), to_hex(bundle.id)]

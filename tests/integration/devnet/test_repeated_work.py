"""A node derives each fact about a bundle once, on the route from an executor by gossip to the validators."""

from collections import Counter
from collections.abc import Iterator
from types import ModuleType

import pytest

from sequencer import sdk
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items import client_item
from sequencer.protocol.items.extensions import wrapper
from sequencer.testing import Devnet
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner
from sequencer.testing.devnet.virtual.scheduler import MACHINE
from tests.support.tools import needs_engine

pytestmark = needs_engine
BUNDLES = 10
LEGS = 2


@pytest.fixture
def devnet() -> Iterator[Devnet]:
    with Devnet(1, "left:evm:executors=1,right:evm:executors=1", time="virtual", seed=1) as devnet:
        yield devnet


def count_calls(monkeypatch: pytest.MonkeyPatch, module: ModuleType, name: str) -> Counter[str]:
    """Return the number of a function's future calls, by the name of the node that makes them."""
    calls: Counter[str] = Counter()
    function = getattr(module, name)

    def count_and_call(*arguments: object) -> object:
        if (machine := MACHINE.get()) is not None:
            calls[machine.name] += 1
        return function(*arguments)

    monkeypatch.setattr(module, name, count_and_call)
    return calls


def commit_bundles(devnet: Devnet) -> None:
    """Send payments on both rollups to the executor of `left`, and wait until all have committed."""
    with sdk.SyncClient(devnet.get_url("left-0")) as client:
        genesis = client.fetch_genesis()
        payer = TrafficPayer(sdk.Account(client.get_dev_accounts()[0].seed), nonce_key=0, sequence=0)
        sender = EthereumSender(derive_key(0))
        legs = [Transaction(chain_id=rollup.chain_id, gas=100_000, to=bytes([7]) * 20) for rollup in genesis.rollups]
        bundles = []
        for _ in range(BUNDLES):
            signed = TrafficSigner(genesis).sign(legs, payer, sender)
            sender.record(signed, is_committed=True)
            payer = payer.advance()
            assert isinstance(signed.item, client_item.SignedBundle)
            bundles.append(signed.item)
        client.send_many(bundles)
        assert not any(client.wait_for_final(bundle.id).reason for bundle in bundles)


def test_executor_recovers_each_sender_of_its_clients_bundles_once_and_validator_lists_their_gas_demands_once(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    recoveries = count_calls(monkeypatch, wrapper, "recover_sender")
    demands = count_calls(monkeypatch, client_item, "list_gas_demands")
    commit_bundles(devnet)
    assert recoveries == {"left-0": LEGS * BUNDLES, "right-0": LEGS * BUNDLES}
    assert demands["val0"] == BUNDLES

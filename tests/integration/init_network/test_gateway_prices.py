"""A raised price of gas does not close a gateway, on the genesis of `init` (A39f, A54)."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from sequencer.api.errors import RpcError
from sequencer.node.rpc.eth.gateway.payer import Payer
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.pricing import MIN_PRICE
from tests.support.init_network import HONEST, InitNetwork


@pytest.mark.parametrize("multiple", [1.11, 20])
def test_A39f_suggested_tip_suffices_for_any_gas_limit_while_junk_keeps_the_price_raised(multiple: float) -> None:
    network = InitNetwork("--rollups=team:geth:executors=1")
    rollup = network.genesis.get_rollup(1)
    attacker = network.keys["bob"]
    node = Mock(amended_genesis=network.genesis, get_executed_state=lambda: network.engine.state)
    gateway = Payer(node, Mock(), network.keys["alice"], rollup, min_tip_wei=0)

    def publish_junk(gas: int) -> None:
        leg = Leg(rollup.id, attacker.public_key, (), (Operation("transact", (gas,)),), None, (b"x",))
        assert network.run(network.bundle(attacker, leg, no_verdict=True), step_ms=500) == ["COMMIT"]

    while network.engine.admission.get_gas_price(rollup.id) < multiple * MIN_PRICE:
        publish_junk(rollup.gas_per_second // 2)
    for gas in (21_000, 150_000, MAX_WRAPPER_GAS):
        tip = gateway.suggest_tip()
        for _ in range(10):  # The price goes on rising while the user signs.
            publish_junk(rollup.gas_per_second // 2)
        offer = network.transaction(rollup.id, HONEST, gas=gas, max_fee_per_gas=MIN_BASE_FEE + tip)
        gateway.check_price(replace(offer, max_priority_fee_per_gas=tip), MIN_BASE_FEE)
    with pytest.raises(RpcError, match=r"team is congested.*--payer"):
        gateway.check_price(offer, MIN_BASE_FEE)

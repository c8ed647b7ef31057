"""Nobody can keep a resource of a network from `init` to themselves at a flat price (A54).

Each attacker uses one resource at about twice its target or more, at any price. Its funds end the attack long before
ten minutes have passed, so each test stops once the cost is a hundred times that of the first minute.
"""

from collections.abc import Callable

import pytest

from sequencer.protocol.pricing import Resource
from tests.support.init_network import HONEST, InitNetwork
from tests.support.price_attacks import (
    EVM_A,
    FEW_SLOTS,
    OPTIMISTIC_EVM,
    Items,
    Network,
    burn_gas,
    declare_encrypted_gas,
    declare_external_gas,
    declare_mixed_gas,
    declare_optimistic_gas,
    fill_decryptions,
    fill_slots,
    grow_by_deliveries,
    grow_called_chain,
    grow_rollup,
    grow_system,
    hold_key,
    restart_uploads,
    send_to_validity_rollup,
    send_void_escapes,
)
from tests.support.tools import needs_engine

pytestmark = needs_engine


@pytest.mark.parametrize(
    "make_items",
    [
        *(burn_gas, declare_mixed_gas, declare_external_gas, declare_optimistic_gas, declare_encrypted_gas),
        *(fill_decryptions, send_void_escapes, send_to_validity_rollup, grow_rollup, fill_slots, hold_key),
        *(
            pytest.param(each, marks=pytest.mark.release)
            for each in (grow_by_deliveries, grow_system, grow_called_chain, restart_uploads)
        ),
    ],
)
@pytest.mark.release
def test_A54_ten_minutes_of_an_attack_cost_a_hundred_times_the_first_while_a_user_gets_through(
    make_items: Callable[[Network], Items],
) -> None:
    net = Network(*FEW_SLOTS) if make_items is fill_slots else Network()
    costs: list[int] = []
    funds = net.get_funds()
    block_ms = net.genesis.parameters.idle_ms if make_items is hold_key else 1_000  # Keys are metered by the tick.
    minute = 60_000 // block_ms
    while len(costs) <= minute or costs[-1] < 100 * costs[minute - 1]:
        assert len(costs) < 10 * minute, f"the first minute cost {costs[minute - 1]}, and ten minutes {costs[-1]}"
        # The user's item comes last, and the junk of its encrypted bundles is admitted like any ciphertext.
        assert net.run(*make_items(net), step_ms=block_ms)[-1] in ("COMMIT", "PENDING", "WRONG_RECIPIENTS"), len(costs)
        costs.append(funds - net.get_funds())
    assert costs[minute - 1] > 0
    assert "beta" not in net.engine.state.describe_prices()
    net.run(step_ms=86_400_000)
    assert net.engine.state.describe_prices() == {}
    assert net.engine.admission.get_base_fee(EVM_A) == 10**9


def test_A54_filling_a_default_quota_within_30_days_costs_more_than_all_funds() -> None:
    """The excess holds whatever grows faster than the target, so all bytes beyond its limit have the highest price."""
    net = InitNetwork()
    genesis = net.genesis
    rules = net.engine.state.meters.rules
    for namespace, quota in genesis.state_quotas.items():
        if namespace and genesis.get_rollup(namespace).vm == "data":
            continue
        own, encrypted = (rules[each].prices[Resource.STATE] for each in (namespace, 0))
        cheaper = sum(30 * 86_400 * each.target + each.limit_excess(quota) for each in (own, encrypted))
        price = own.compute_price(quota) // 10**9
        assert (quota - cheaper) * price * genesis.parameters.fee_per_state_byte > 2**64


def test_A54c_bundle_pays_no_price_above_its_limit_and_learns_which_one_it_is() -> None:
    net = Network()
    for _ in range(30):
        net.run(*declare_optimistic_gas(net), step_ms=1_000)
    cheap = net.bundle(net.user, net.plain(net.user, OPTIMISTIC_EVM, HONEST, 21_000), no_verdict=True, max_price=1)
    balance = net.engine.state.system.get_fee_balance(net.user.public_key)
    rejection = cheap.check(net.engine.admission, 0, {})
    assert rejection is not None
    assert (rejection.path, "the price of gas on opt-evm is" in rejection.detail) == ("item.body.max_price", True)
    assert (net.run(cheap), net.engine.state.system.get_fee_balance(net.user.public_key)) == (["UNDERPRICED"], balance)

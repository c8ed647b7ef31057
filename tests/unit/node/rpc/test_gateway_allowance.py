"""Gateways with endless queues share one gas meter, which shows their wrappers only after a delay (A39d, A54)."""

from collections import deque
from random import Random
from typing import NamedTuple

import pytest

from sequencer.node.genesis.rollups import DEFAULT_GAS_PER_SECOND
from sequencer.node.rpc.eth.gateway.allowance import GasAllowance
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import MIN_PRICE, Resource, make_price_rule

SECONDS = 300
BLOCK_MS = 500


class Run(NamedTuple):
    target_share: float
    """The part of the target that all gateways together have declared."""
    mean_multiple: float
    """The mean price of that gas, as a multiple of the lowest."""


def flood(gateways: int, gas: int, rate: int = DEFAULT_GAS_PER_SECOND, delay: int = 1, min_excess: int = 0) -> Run:
    """Let each gateway send all that it may. `delay` counts blocks, and a stranger maintains `min_excess`."""
    rule = make_price_rule(Resource.GAS, Parameters(evm_gas_per_second=rate, evm_gas_burst=2 * rate))
    undecided = {GasAllowance(Random(seed)): deque([0] * delay) for seed in range(gateways)}
    excess = 0
    total = 0
    paid = 0
    for time_ms in range(0, 1_000 * SECONDS, BLOCK_MS):
        excess = max(min_excess, excess - rule.target * BLOCK_MS // 1_000)
        for wrappers in undecided.values():
            if admitted := wrappers.popleft():
                paid += admitted * rule.compute_price(excess)
                excess += admitted
                total += admitted
        for allowance, wrappers in undecided.items():
            allowed = allowance.refresh(rule, excess=excess, undecided_gas=sum(wrappers), time_ms=time_ms)
            wrappers.append(allowed // gas * gas)
            allowance.spend(wrappers[-1])
    return Run(total / (rule.target * SECONDS), paid / (total * MIN_PRICE))


@pytest.mark.parametrize("gas", [21_000, MAX_WRAPPER_GAS])
@pytest.mark.parametrize("delay", [1, 3])
@pytest.mark.parametrize(("gateways", "rate"), [(1, MIN_GAS_PER_SECOND), (1, 15_000_000), (2, 15_000_000)])
def test_A39d_flooded_gateways_use_most_of_the_target_at_the_lowest_price(
    gateways: int, rate: int, delay: int, gas: int
) -> None:
    run = flood(gateways, gas, rate, delay)
    assert run.target_share > (0.95 if gas == 21_000 else 0.75)
    assert run.mean_multiple == 1


def test_A39d_gateways_that_have_raised_the_price_together_stop_sending_in_step() -> None:
    assert flood(4, MAX_WRAPPER_GAS, MIN_GAS_PER_SECOND).mean_multiple < 1.1


def test_A39d_price_stays_bounded_if_the_own_rates_of_all_gateways_exceed_the_target() -> None:
    assert flood(16, 21_000).mean_multiple < 3


@pytest.mark.parametrize("gas", [21_000, MAX_WRAPPER_GAS])
def test_A39d_gateway_keeps_an_eighth_of_the_target_while_a_stranger_fills_the_tolerance(gas: int) -> None:
    assert flood(1, gas, min_excess=2 * DEFAULT_GAS_PER_SECOND).target_share == pytest.approx(1 / 8, rel=0.1)

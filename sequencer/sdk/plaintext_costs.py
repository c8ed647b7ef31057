"""What the payer of an encrypted bundle needs, so that no fee, deposit or price stops its plaintext (H11).

A dry run would show the plaintext to a node, so the client applies the rules of fees itself.
"""

from collections import Counter
from typing import NamedTuple

from sequencer.api.results.common import Prices
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items import fees
from sequencer.protocol.items.bundle import MAX_ACCESS_KEYS_PER_LEG, Bundle
from sequencer.protocol.items.fees import FREE_KEYS, SLOT_FACTOR, Usage
from sequencer.protocol.items.slots import count_slots
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.primitives import SYSTEM_NAME, SYSTEM_NAMESPACE, RollupId
from sequencer.sdk.builder import trace_leg_access
from sequencer.vm.plugin import compute_max_growth


class Cost(NamedTuple):
    """An amount of fee units at the lowest prices, and the resources whose prices add to it."""

    lowest: int
    usage: list[Usage]

    def compute_total(self, prices: Prices, max_price: int, genesis: Genesis) -> int:
        """Return the amount at a node's prices, or raise `LocalError` if one of them exceeds `max_price` (A54c)."""
        names = {SYSTEM_NAMESPACE: SYSTEM_NAME} | {rollup.id: rollup.name for rollup in genesis.rollups}
        total = self.lowest
        for use in self.usage:
            name = names.get(use.namespace, "")
            price = prices.get(name, {}).get(use.resource, 1)
            if use.amount and price > max_price:
                problem = f"is {max_price}, but the price of {use.resource} on {name} is {price}"
                remedy = "raise it, or wait for the price to fall"
                raise LocalError(f"max_price: {problem}; {remedy}", check="encrypt.max_price")
            total += fees.compute_surcharge(use, price * MIN_PRICE, genesis.parameters)
        return total


def estimate_admission(bundle: Bundle, genesis: Genesis) -> Cost:
    """Return what a bundle pays at admission, including the fees for steps on secured rollups (A17, W15)."""
    secured = genesis.item_rules.secured_kinds
    usage = fees.list_usage(bundle, secured)
    step_fees = sum(fees.compute_step_fee(use, secured, genesis.parameters) for use in usage)
    return Cost(fees.compute_fee(bundle, genesis.parameters) + step_fees, usage)


def estimate_waiting(bundle: Bundle, genesis: Genesis) -> Cost:
    """Return the deposit of a bundle that waits, and the surcharge for its slots (A17b).

    The deposit also covers the state that the bundle adds if it runs at once.
    """
    rules = genesis.item_rules
    parameters = genesis.parameters
    growth = Counter[RollupId]()
    for leg in bundle.legs:
        if leg.rollup in rules.embedded_rollups:
            growth[leg.rollup] += compute_max_growth(leg) if genesis.get_rollup(leg.rollup).plugin else leg.max_growth
    usage = [Usage(rollup, Resource.STATE, size) for rollup, size in growth.items()]
    for rollup in bundle.rollups:
        slots = count_slots(
            parameters,
            items=1,
            work=bundle.work,
            excess_bytes=bundle.excess_bytes,
            sends=sum(count for (source, _), count in bundle.sends.items() if source == rollup),
            is_embedded_evm=rollup in rules.embedded_evm_rollups,
        )
        usage.append(Usage(rollup, Resource.SLOTS, slots * SLOT_FACTOR))

    external = [rollup for rollup in bundle.rollups if rollup in rules.external_rollups]
    # On its only external rollup, a bundle without deps waits for nobody else (A25e).
    holders = [rollup for rollup in bundle.rollups if bundle.deps or external != [rollup]]
    keys = {rollup: _count_keys(bundle, rollup, genesis) for rollup in holders}
    is_liable = bundle.needs_verdict(rules.external_rollups) or bool(bundle.deps)
    free_keys = 0 if is_liable else min(FREE_KEYS, sum(keys[rollup] for rollup in holders if rollup not in external))
    key_ticks = (sum(keys.values()) - free_keys) * genesis.deadline_rules.silence_ticks
    usage += [Usage(rollup, Resource.KEYS, key_ticks) for rollup in holders]
    return Cost(parameters.fee_per_state_byte * growth.total() + parameters.fee_base * key_ticks, usage)


def _count_keys(bundle: Bundle, rollup: RollupId, genesis: Genesis) -> int:
    """Return the number of keys that a bundle holds on a rollup while it waits (A7c)."""
    is_external = rollup in genesis.item_rules.external_rollups
    keys = set[str]()
    for index, leg in enumerate(bundle.legs):
        if leg.rollup != rollup:
            continue
        access = leg.access_modes
        if rollup in genesis.item_rules.secured_kinds or (access is None and is_external):
            return MAX_ACCESS_KEYS_PER_LEG
        if access is None:
            try:
                access = trace_leg_access(leg, index, genesis)
            except LocalError:
                return 0  # With unknown keys on an embedded rollup, a bundle never waits (A26).
        keys.update(access or ())
    return len(keys)

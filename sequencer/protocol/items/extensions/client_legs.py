"""The legs of a client rollup, whose transactions only the rollup's execution client understands (A58).

Such a leg has the operation `execute(gas)`, and its entries are the transactions. A *plain* bundle has one leg with
independent transactions, and commits without a verdict.
"""

from collections.abc import Iterable

from sequencer.protocol.items.bundle import EXECUTE, Bundle, Leg, Operation
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Address, RollupId

BINDING_PREFIX = "sequencer:"


def make_binding(signer: Address) -> str:
    """Return the memo with which a transaction runs only in a leg that this account has signed (A59)."""
    return BINDING_PREFIX + signer.hex()


def make_client_leg(rollup: RollupId, signer: Address, transactions: Iterable[bytes], gas: int) -> Leg:
    """Return a leg whose transactions may use `gas` together."""
    return Leg(rollup, signer, (), (Operation(EXECUTE, (gas,)),), None, tuple(transactions))


def check_client_leg(leg: Leg, index: int) -> Rejection | None:
    """Return a rejection unless a leg on a client rollup has only transactions and enough declared gas."""
    least = leg.entry_gas
    for field, is_valid, requirement in (
        ("entries", bool(leg.entries), "must be the chain's own transactions"),
        ("operations", leg.client_gas >= least, f"must declare at least {least} gas, as one {EXECUTE}(gas),"),
        ("conditions", not leg.conditions, "must be empty"),
        # An access set would let a bundle overtake another, whose effects its verdict relies on.
        ("access", leg.access is None, "must be null"),
    ):
        if not is_valid:
            return Rejection(Reason.MALFORMED, f"item.body.legs[{index}].{field}", f"{requirement} on a client rollup")
    return None


def check_client_gas(bundle: Bundle) -> Rejection | None:
    """Return a rejection if a bundle declares more gas on client rollups than fits into every block."""
    gas = sum(leg.client_gas for leg in bundle.legs)
    if gas > MAX_WRAPPER_GAS:
        detail = f"declare {gas} gas on client rollups, but the limit is {MAX_WRAPPER_GAS}; split the bundle"
        return Rejection(Reason.OVERSIZE, "item.body.legs", detail)
    return None


def is_plain(bundle: Bundle) -> bool:
    """Return whether a bundle has `no_verdict`, no deps, and only one leg of its payer on a client rollup."""
    first = bundle.legs[0]
    is_alone = len(bundle.legs) == 1 and not bundle.deps
    return is_alone and bool(first.client_gas) and first.signer == bundle.payer and bundle.no_verdict

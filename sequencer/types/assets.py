"""The state keys under which a rollup holds assets (A19, A20, B6).

balance/<asset>/<hex address>   an account's balance
pool/<pair>/<asset>             a reserve of a market maker's pool
outbox/<hex message id>         an undelivered cross-rollup message
withdrawn/<hex payee>           all ether ever withdrawn to an L1 address; no operation can spend it
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from sequencer.codec import decode
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.inbox import ETHER
from sequencer.types.primitives import StateValue

BALANCE_PREFIX = "balance/"
POOL_PREFIX = "pool/"
OUTBOX_PREFIX = "outbox/"
"""Legs cannot read these keys, so sends never conflict (A19)."""
WITHDRAWN_PREFIX = "withdrawn/"


def make_withdrawn_key(payee: bytes) -> str:
    """Return the key of the gwei withdrawn to an L1 address so far, in a rollup's state or the system state."""
    return WITHDRAWN_PREFIX + payee.hex()


def sum_assets(entries: Iterable[tuple[str, StateValue]]) -> Counter[str]:
    """Return the amount of each asset in one rollup's state."""
    totals: Counter[str] = Counter()
    for key, value in entries:
        if isinstance(value, bytes):
            if key.startswith(OUTBOX_PREFIX):
                message = decode(value, CrossRollupMessage, key)
                totals[message.asset] += message.amount
        elif key.startswith((BALANCE_PREFIX, POOL_PREFIX)):
            totals[key.split("/")[1 if key.startswith(BALANCE_PREFIX) else -1]] += value
        elif key.startswith(WITHDRAWN_PREFIX):
            totals[ETHER] += value
    return totals

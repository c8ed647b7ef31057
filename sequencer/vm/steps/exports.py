"""Find the exports of a step in what the rollup's ordinary VM has written or logged (W9).

Validators act on an export without further checks, so these functions raise `ValueError` or `DecodeError` if a plug-in
or a hostile state has produced a malformed one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from sequencer.protocol.codec import convert, decode
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.assets import OUTBOX_PREFIX, WITHDRAWN_PREFIX, make_withdrawn_key
from sequencer.protocol.items.bundle import WITHDRAW, Bundle
from sequencer.protocol.items.cross_rollup import CrossRollupMessage
from sequencer.protocol.items.inbox import ETHER, WEI_PER_GWEI
from sequencer.protocol.items.steps import L1_DESTINATION
from sequencer.protocol.primitives import Address, Height, RollupId
from sequencer.protocol.results.claims import NO_PAYEE, WITHDRAWALS_ADDRESS
from sequencer.protocol.state.state_tree import Writes

EXPORT_PREFIXES = OUTBOX_PREFIX, WITHDRAWN_PREFIX
"""A write to such a key becomes an export and never reaches the state."""
ADDRESS_PADDING = bytes(12)
"""Precedes an Ethereum address in a message."""
WITHDRAWAL_TOPIC = keccak(b"Withdrawal(address,address,uint256)")


def list_sends(
    bundle: Bundle, index: int, writes: Writes, destinations: Mapping[RollupId, Height], height: Height
) -> Iterator[CrossRollupMessage]:
    """Yield the messages among the writes of one leg. `LegOrigin` explains `destinations`."""
    for key, value in writes.items():
        if key.startswith(OUTBOX_PREFIX):
            if not isinstance(value, bytes):
                raise ValueError(f"{key} must hold a message")
            message = decode(value, CrossRollupMessage, key)
            if (message.source, message.bundle_id, message.leg) != (bundle.legs[index].rollup, bundle.id, index):
                raise ValueError("a message must name the rollup, bundle and leg that send it")
            if destinations.get(message.destination, height + 1) > height:
                raise ValueError("the destination of a message must be a rollup that has balances")
            yield message


def list_written_withdrawals(bundle: Bundle, index: int, writes: Writes) -> Iterator[CrossRollupMessage]:
    """Yield the withdrawals among the writes of one leg. Totals are never stored, so each one is a new amount."""
    leg = bundle.legs[index]
    operations = [position for position, each in enumerate(leg.operations) if each.name == WITHDRAW] or [0]
    for key, value in writes.items():
        if key.startswith(WITHDRAWN_PREFIX):
            payee = bytes.fromhex(key.removeprefix(WITHDRAWN_PREFIX))
            if key != make_withdrawn_key(payee) or not isinstance(value, int):
                raise ValueError(f"{key} must name a payee in lower case and hold an amount")
            # Several operations can add to one total. They are several exports all the same, so the step is void.
            for operation in operations:
                yield _make_withdrawal(bundle, index, operation, leg.signer, ADDRESS_PADDING + payee, value)


def list_logged_withdrawals(bundle: Bundle, index: int, logs: Iterable[Log]) -> Iterator[CrossRollupMessage]:
    """Yield the calls of the `Withdrawals` contract among the logs of one Ethereum leg."""
    for address, topics, data in logs:
        if address == WITHDRAWALS_ADDRESS and topics[:1] == (WITHDRAWAL_TOPIC,):
            gwei, remainder = divmod(int.from_bytes(data), WEI_PER_GWEI)
            if len(topics) != 3 or len(data) != 32 or remainder:
                raise ValueError("a withdrawal must log a sender, a payee and a whole number of gwei")
            yield _make_withdrawal(bundle, index, 0, topics[1], topics[2], gwei)


def _make_withdrawal(
    bundle: Bundle, index: int, operation: int, sender: Address, to: Address, gwei: int
) -> CrossRollupMessage:
    if not to.startswith(ADDRESS_PADDING) or to == ADDRESS_PADDING + NO_PAYEE:
        raise ValueError("the payee of a withdrawal must be a non-zero L1 address")
    source = bundle.legs[index].rollup
    message = CrossRollupMessage(source, L1_DESTINATION, ETHER, sender, to, gwei, bundle.id, index, operation)
    return convert(message, CrossRollupMessage, "withdrawal")

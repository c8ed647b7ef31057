"""Find the withdrawals of a step in what the rollup's ordinary VM has written or logged (W9e).

Validators act on a withdrawal without further checks, so these functions raise `ValueError` or `DecodeError` if a
plug-in or a hostile state has produced a malformed one.
"""

from collections.abc import Iterable, Iterator

from sequencer.protocol.codec import convert
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.assets import ETHER, WITHDRAWN_PREFIX, make_withdrawn_key
from sequencer.protocol.items.bundle import WITHDRAW, Bundle
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.extensions.steps import L1_DESTINATION
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import Address
from sequencer.protocol.results.claims import NO_PAYEE
from sequencer.protocol.state.state_tree import Writes

ADDRESS_PADDING = bytes(12)
"""Precedes an Ethereum address in a transfer."""
WITHDRAWAL_TOPIC = keccak(b"Withdrawal(address,address,uint256)")


def list_written_withdrawals(bundle: Bundle, index: int, writes: Writes) -> Iterator[Transfer]:
    """Yield the withdrawals among the writes of one leg. Totals are never stored, so each one is a new amount."""
    leg = bundle.legs[index]
    operations = [position for position, operation in enumerate(leg.operations) if operation.name == WITHDRAW] or [0]
    for key, value in writes.items():
        if key.startswith(WITHDRAWN_PREFIX):
            payee = bytes.fromhex(key.removeprefix(WITHDRAWN_PREFIX))
            if key != make_withdrawn_key(payee) or not isinstance(value, int):
                raise ValueError(f"{key} must name a payee in lower case and hold an amount")
            # Several operations can add to one total. They are several transfers all the same, so the step is void.
            for operation in operations:
                yield _make_withdrawal(bundle, index, operation, leg.signer, ADDRESS_PADDING + payee, value)


def list_logged_withdrawals(bundle: Bundle, index: int, logs: Iterable[Log]) -> Iterator[Transfer]:
    """Yield the calls of the `Withdrawals` contract among the logs of one Ethereum leg."""
    for address, topics, data in logs:
        if address == WITHDRAWALS_ADDRESS and topics[:1] == (WITHDRAWAL_TOPIC,):
            gwei, remainder = divmod(int.from_bytes(data), WEI_PER_GWEI)
            if len(topics) != 3 or len(data) != 32 or remainder:
                raise ValueError("a withdrawal must log a sender, a payee and a whole number of gwei")
            yield _make_withdrawal(bundle, index, 0, topics[1], topics[2], gwei)


def _make_withdrawal(bundle: Bundle, index: int, operation: int, sender: Address, to: Address, gwei: int) -> Transfer:
    if not to.startswith(ADDRESS_PADDING) or to == ADDRESS_PADDING + NO_PAYEE:
        raise ValueError("the payee of a withdrawal must be a non-zero L1 address")
    source = bundle.legs[index].rollup
    transfer = Transfer(
        source=source,
        destination=L1_DESTINATION,
        asset=ETHER,
        sender=sender,
        to=to,
        amount=gwei,
        bundle_id=bundle.id,
        leg=index,
        operation=operation,
    )
    return convert(transfer, Transfer, "withdrawal")

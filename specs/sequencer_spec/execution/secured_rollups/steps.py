"""Run one step of a rollup whose VM has operations, and find the transfers of any step (W9)."""

import re
from collections.abc import Iterable, Iterator, MutableMapping, Sequence
from typing import NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.claims import ETHER
from sequencer_spec.encoding import U64_MAX, InvalidError, decode, encode, require
from sequencer_spec.evm_mailbox import Log
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.execution.layout import ADDRESS_PADDING, ETHEREUM_ADDRESS_LIMIT, WORD_BYTES, make_balance_key
from sequencer_spec.execution.legs import run_leg
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.secured_rollups.witness import LoadError, PartialTree
from sequencer_spec.execution.transfers import list_sends
from sequencer_spec.execution.vm import BlockPosition, Outputs, State, Writes
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Digest, RollupId, StateValue
from sequencer_spec.types.steps import Applied, Step, StepResult, Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.validity import AMOUNT_LIMIT

L1_DESTINATION = 0
MIN_WITHDRAWAL_GWEI = 1_000_000
WITHDRAWN = "withdrawn/"
WITHDRAWAL_TOPIC = keccak(b"Withdrawal(address,address,uint256)")
WITHDRAWAL_TOPIC_COUNT = 3


class StepRun(NamedTuple):
    """The result of running a step, and its writes (W9)."""

    result: StepResult
    reason: FailureReason
    """Why the step is void, or `NO_FAILURE`."""
    writes: Writes


class _Journal(MutableMapping[str, StateValue]):
    """Buffers a step's writes, among which 0 is a deletion. Reading or writing a key loads its path (W9c)."""

    def __init__(self, tree: PartialTree) -> None:
        """Start a step that has written nothing to the tree (W9)."""
        self._tree = tree
        self.writes: Writes = {}

    def __getitem__(self, key: str) -> StateValue:
        """Return what the step has written to a key, or else load the key from the tree (W9c)."""
        return self.writes[key] if key in self.writes else self._tree.get(key)

    def __setitem__(self, key: str, value: StateValue) -> None:
        """Load a key's path, and buffer the write until the step's update (W9c)."""
        self._tree.get(key)
        self.writes[key] = value or 0

    def __delitem__(self, key: str) -> None:
        """Load a key's path, and buffer its deletion until the step's update (W9c)."""
        self[key] = 0

    def __iter__(self) -> Iterator[str]:
        """Iterate over the keys that the step has written (W9)."""
        return iter(self.writes)

    def __len__(self) -> int:
        """Return the number of keys that the step has written (W9)."""
        return len(self.writes)


def list_legs(step: Step, rollup: RollupId) -> list[int]:
    """Return the indexes of the legs that a step runs on its rollup. A delivery has none (W9d)."""
    if step.bundle is None:
        return []
    return [index for index, leg in enumerate(step.bundle.legs) if leg.rollup == rollup]


def make_void_run(step: Step, rollup: RollupId, reason: FailureReason) -> StepRun:
    """Return the result of a void step. A reason without a path gets that of the rollup's first leg (W9f)."""
    if "@" not in reason:
        first_leg = min(list_legs(step, rollup), default=0)
        reason = f"{reason}@legs[{first_leg}]"
    return StepRun(Void(step.item_id), reason, writes={})


def finish_step(step: Step, rollup: RollupId, root: Digest, transfers: Sequence[Transfer], writes: Writes) -> StepRun:
    """Return the result and the writes of a step that has run without a failure (W9f).

    The result is `Applied` with the new root and any transfer, or `Void` if the step withdraws less than the minimum.
    """
    if any(transfer.destination == L1_DESTINATION and transfer.amount < MIN_WITHDRAWAL_GWEI for transfer in transfers):
        return make_void_run(step, rollup, "BELOW_MINIMUM")
    return StepRun(Applied(root, *transfers), reason=NO_FAILURE, writes=writes)


def run_step(
    tree: PartialTree, step: Step, rollup: RollupId, rollups: RollupTable, is_validity: bool = False
) -> StepRun:
    """Run a step and update the tree, or raise `InvalidError` if the tree's witness is invalid (W9)."""
    journal = _Journal(tree)
    try:
        transfers: list[Transfer] | FailureReason = []
        if step.transfer is not None:
            _run_delivery(journal, step.transfer)
        else:
            transfers = _run_bundle(journal, step, rollup, rollups)
        if isinstance(transfers, str):
            return make_void_run(step, rollup, transfers)

        writes = {key: value for key, value in journal.writes.items() if not key.startswith(WITHDRAWN)}
        if is_validity:
            if any(int(value) >= AMOUNT_LIMIT for value in writes.values()):
                return make_void_run(step, rollup, "OVERFLOW")
            writes |= _record_leaves(tree, writes)
        tree.update(writes)
    except LoadError:
        return make_void_run(step, rollup, "WITNESS_LIMIT")
    return finish_step(step, rollup, tree.root, transfers, writes)


def _record_leaves(tree: PartialTree, writes: Writes) -> Writes:
    """Return the writes that tell provers the order of leaves, if a payment creates a balance (Z9)."""
    count = int(tree.get("leaves"))
    for key in writes:
        if not tree.get(key) and not tree.get(f"has_leaf/{key}"):
            return {"leaves": count + 1, f"leaf/{count}": key.encode(), f"has_leaf/{key}": 1}
    return {}


def _run_delivery(journal: _Journal, transfer: Transfer) -> None:
    """Credit the recipient of a delivery as a step, which cannot fail even in a false state (W9d)."""
    key = make_balance_key(transfer.asset, transfer.to)
    value = journal[key]
    balance = value if isinstance(value, int) else 0
    journal[key] = min(balance + transfer.amount, U64_MAX)


def _run_bundle(
    journal: _Journal, step: Step, rollup: RollupId, rollups: RollupTable
) -> list[Transfer] | FailureReason:
    """Run the legs of a step, and return its transfers or the reason for which it is void (W9d)."""
    assert step.bundle is not None
    block = BlockPosition(step.height, step.time_ms)
    known: dict[int, Outputs] = {index: {} for index in range(len(step.bundle.legs))}
    for index, name, amount in step.inputs:
        known[index][name] = amount

    transfers: list[Transfer] = []
    for index in list_legs(step, rollup):
        earlier_writes = dict(journal.writes)
        outputs = run_leg(step.bundle, index, state=journal, known=known, rollups=rollups, block=block)
        if isinstance(outputs, str):
            return outputs
        known[index] = outputs

        withdrawn = {}
        for key, value in journal.writes.items():
            if key.startswith(WITHDRAWN) and value != earlier_writes.get(key):
                withdrawn[key] = value

        if not all(_is_withdrawal(key, value) for key, value in withdrawn.items()):
            return "VM_ERROR"
        if withdrawn and not rollups.has_l1:
            return f"NO_BRIDGE@legs[{index}]"

        transfers += list_sends(step.bundle, index, outputs=known, rollups=rollups, height=step.height)
        transfers += _list_withdrawals(step.bundle, index, withdrawn)
        if len(transfers) > 1:
            return f"TOO_MANY_TRANSFERS@legs[{index}]"
    return transfers


def _is_withdrawal(key: str, value: StateValue) -> bool:
    """Return whether a step's write under `withdrawn/` is a positive amount for a payee other than zero (W9e)."""
    is_payee = re.fullmatch(WITHDRAWN + "(?!0{40})[0-9a-f]{40}", key) is not None
    return is_payee and isinstance(value, int) and value > 0


def _list_withdrawals(bundle: Bundle, index: int, totals: State) -> Iterator[Transfer]:
    """Yield the transfers to the L1 of a step's leg. A plug-in can write a total without `withdraw` (W9e)."""
    leg = bundle.legs[index]
    numbers = [number for number, operation in enumerate(leg.operations) if operation.name == "withdraw"]
    for key, amount in totals.items():
        payee = bytes.fromhex(key.removeprefix(WITHDRAWN))
        for number in numbers or [0]:
            yield Transfer(
                source=leg.rollup,
                destination=L1_DESTINATION,
                asset=ETHER,
                sender=leg.signer,
                to=ADDRESS_PADDING + payee,
                amount=int(amount),
                bundle_id=bundle.id,
                leg=index,
                operation=number,
            )


def list_logged_transfers(bundle: Bundle, index: int, logs: Iterable[Log]) -> Iterator[Transfer]:
    """Yield a transfer for each `Withdrawal` log of a step's leg, or raise `InvalidError` if one is malformed (W9e)."""
    for address, topics, data in logs:
        if address != WITHDRAWALS_ADDRESS or not topics or topics[0] != WITHDRAWAL_TOPIC:
            continue

        wei = int.from_bytes(data)
        is_well_formed = len(topics) == WITHDRAWAL_TOPIC_COUNT and len(data) == WORD_BYTES
        require(is_well_formed and wei % GWEI == 0, "a withdrawal is a whole number of gwei")
        _, sender, payee = topics
        require(0 < int.from_bytes(payee) < ETHEREUM_ADDRESS_LIMIT, "a payee is an L1 address other than zero")

        transfer = Transfer(
            source=bundle.legs[index].rollup,
            destination=L1_DESTINATION,
            asset=ETHER,
            sender=sender,
            to=payee,
            amount=wei // GWEI,
            bundle_id=bundle.id,
            leg=index,
            operation=0,
        )
        yield decode(encode(transfer), Transfer)  # Decoding checks the range of each field.


def replay_step(
    root: Digest, witness: Sequence[bytes], step: Step, rollup: RollupId, rollups: RollupTable
) -> StepResult | None:
    """Return the step's result on the state with this root, or None if the witness is invalid (W9)."""
    try:
        return run_step(PartialTree.from_witness(root, witness), step, rollup, rollups).result
    except InvalidError:
        return None

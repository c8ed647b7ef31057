"""Run a deposit or a plain wrapper on an EVM rollup from a witness (W9, W14).

The transaction must neither delegate nor use the mailbox, and must leave no account empty.
"""

from __future__ import annotations

from itertools import count

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import InvalidError
from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_blocks import Header, Receipt, decode_header, make_header
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.evm.rollup import EvmRollup, add_balance, get_gas_parameters, list_head_entries
from sequencer_spec.execution.evm.transactions import CodeResult, RunCode, can_send, run_transaction
from sequencer_spec.execution.evm.wrappers import check_wrapped_sender
from sequencer_spec.execution.security.steps import StepRun, list_logged_transfers, make_applied, make_void
from sequencer_spec.execution.security.witness import LoadError, PartialTree
from sequencer_spec.types.genesis import Genesis, Rollup
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.types.steps import Step
from sequencer_spec.wrappers import list_transactions


class _MalformedValueError(Exception):
    """The step has read a value that only a false state can hold."""


class _PartialRollup(EvmRollup):
    """A rollup that reads from a partial tree. Its `state` has only the step's writes."""

    def __init__(self, rollup: Rollup, genesis: Genesis, tree: PartialTree) -> None:
        super().__init__(rollup.name, rollup.chain_id, get_gas_parameters(rollup, genesis), {})
        self.tree = tree

    def read(self, key: str) -> bytes:
        if not (value := self.state[key] if key in self.state else self.tree.get(key)):
            return b""
        if not isinstance(value, bytes) or (key.startswith("a/") and len(value) != 72):
            raise _MalformedValueError
        if key.startswith(("s/", "h/")) and len(value) > 32:
            raise _MalformedValueError
        return value


def run_evm_step(tree: PartialTree, step: Step, rollup: RollupId, genesis: Genesis, run_code: RunCode) -> StepRun:
    """Run a step and update the tree, or raise `InvalidError` if the tree's witness is invalid (W9)."""
    evm = _PartialRollup(genesis.get_rollup(rollup), genesis, tree)
    try:
        if step.transfer is not None:
            _run_deposit(evm, step.transfer.to[12:], step.transfer.amount)
            return make_applied(step, rollup, tree.root, (), evm.state)
        assert step.bundle is not None
        (leg,) = list_transactions(step.bundle, genesis)
        receipt = _run_plain_transaction(evm, leg.transaction, step.time_ms // 1_000, run_code)
    except LoadError:
        return make_void(step, rollup, "WITNESS_LIMIT")
    except _MalformedValueError:
        return make_void(step, rollup, "VM_ERROR")
    if receipt is None:
        return make_void(step, rollup, "INVALID_TRANSACTION")
    try:
        transfers = list(list_logged_transfers(step.bundle, 0, receipt.logs if genesis.l1 else ()))
    except InvalidError:
        return make_void(step, rollup, "VM_ERROR")
    if len(transfers) > 1:
        return make_void(step, rollup, "TOO_MANY_TRANSFERS")
    return make_applied(step, rollup, tree.root, transfers, evm.state)


def _run_deposit(evm: _PartialRollup, address: bytes, gwei: int) -> None:
    """Credit the account, and read the parent only after the first update (W9, W14)."""
    add_balance(evm, address, gwei * GWEI)
    evm.tree.update(evm.state)
    parent, stored_hash = _read_parent(evm)
    _seal(evm, parent, stored_hash, parent.timestamp)


def _run_plain_transaction(evm: _PartialRollup, leg: Transaction, timestamp: int, run_code: RunCode) -> Receipt | None:
    """Return the receipt of the transaction, unless it is invalid (W9)."""

    def load_and_run(evm: EvmRollup, leg: Transaction) -> CodeResult:
        for index in count():
            if not evm.read(f"c/{evm.get_account(leg.to).code_hash.hex()}/{index}"):
                break
        result = run_code(evm, leg)
        for key in result.reads:
            evm.read(key)
        return result

    if not can_send(evm, leg.sender):
        return None
    parent, stored_hash = _read_parent(evm)
    if check_wrapped_sender(evm, leg):
        return None
    execution = run_transaction(evm, leg, load_and_run)
    receipt = Receipt(leg.raw, not execution.failure, execution.gas_used, execution.logs)
    evm.tree.update(evm.state)
    _seal(evm, parent, stored_hash, max(parent.timestamp, timestamp), receipt)
    return receipt


def _read_parent(evm: _PartialRollup) -> tuple[Header, Digest]:
    """Return the parent's header, and what the state holds as its hash (W9)."""
    value = evm.read("head")
    try:
        head = decode_header(value)
    except (rlp.DecodingError, TypeError, ValueError):
        raise _MalformedValueError from None
    if rlp.encode(head) != value or max(head.number, head.timestamp, head.gas_limit) >= 2**63:
        raise _MalformedValueError
    return head, evm.read(f"h/{head.number % 256}")


def _seal(evm: _PartialRollup, parent: Header, stored_hash: Digest, timestamp: int, *receipts: Receipt) -> None:
    """Make the step's second update, with the keys that record its block (W9)."""
    header = make_header(parent, receipts, timestamp, evm.tree.root, evm.parameters)
    entries = list_head_entries(header._replace(prev_randao=keccak(stored_hash)))
    evm.tree.update(entries)
    evm.state |= entries

"""Run a deposit or a plain wrapper on an EVM rollup from a witness (W9, W14).

The transaction must neither delegate nor use the mailbox, and must leave no account empty.
"""

from collections.abc import Sequence
from itertools import count

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import InvalidError
from sequencer_spec.ethereum import Transaction
from sequencer_spec.evm_blocks import Header, Receipt, decode_header, make_header
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.evm.rollup import (
    RECENT_BLOCK_HASHES,
    EvmRollup,
    add_balance,
    get_gas_parameters,
    list_head_entries,
)
from sequencer_spec.execution.evm.transactions import CodeResult, RunCode, can_send, run_transaction
from sequencer_spec.execution.evm.wrappers import check_wrapped_sender
from sequencer_spec.execution.layout import ACCOUNT_BYTES, MS_PER_SECOND, WORD_BYTES, get_ethereum_address
from sequencer_spec.execution.secured_rollups.steps import StepRun, finish_step, list_logged_transfers, make_void_run
from sequencer_spec.execution.secured_rollups.witness import LoadError, PartialTree
from sequencer_spec.types.genesis import Genesis, Rollup
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.types.steps import Step
from sequencer_spec.wrappers import list_transactions

HEADER_FIELD_LIMIT = 2**63


class _MalformedValueError(Exception):
    """The step has read a value that only a false state can hold (W9f)."""


class _PartialRollup(EvmRollup):
    """A rollup that reads from a partial tree. Its `state` has only the step's writes (W9)."""

    def __init__(self, rollup: Rollup, genesis: Genesis, tree: PartialTree) -> None:
        """Start a step that reads from a witness and has written nothing yet (W9)."""
        super().__init__(rollup.name, rollup.chain_id, get_gas_parameters(rollup, genesis), {}, rollup.coinbase)
        self.tree = tree

    def read(self, key: str) -> bytes:
        """Read a key from the step's writes or its witness, and void the step if the value is malformed (W9f)."""
        value = self.state[key] if key in self.state else self.tree.get(key)
        if not value:
            return b""
        if not isinstance(value, bytes) or (key.startswith("a/") and len(value) != ACCOUNT_BYTES):
            raise _MalformedValueError
        if key.startswith(("s/", "h/")) and len(value) > WORD_BYTES:
            raise _MalformedValueError
        return value


def run_evm_step(tree: PartialTree, step: Step, rollup: RollupId, genesis: Genesis, run_code: RunCode) -> StepRun:
    """Run a step and update the tree, or raise `InvalidError` if the tree's witness is invalid (W9)."""
    evm = _PartialRollup(genesis.get_rollup(rollup), genesis, tree)
    try:
        if step.transfer is not None:
            _run_deposit(evm, get_ethereum_address(step.transfer.to), step.transfer.amount)
            return finish_step(step, rollup, tree.root, transfers=(), writes=evm.state)

        assert step.bundle is not None
        (leg,) = list_transactions(step.bundle, genesis)
        receipt = _run_plain_transaction(evm, leg.transaction, step.time_ms // MS_PER_SECOND, run_code)
    except LoadError:
        return make_void_run(step, rollup, "WITNESS_LIMIT")
    except _MalformedValueError:
        return make_void_run(step, rollup, "VM_ERROR")

    if receipt is None:
        return make_void_run(step, rollup, "INVALID_TRANSACTION")

    try:
        logs = receipt.logs if genesis.l1 else ()
        transfers = list(list_logged_transfers(step.bundle, index=0, logs=logs))
    except InvalidError:
        return make_void_run(step, rollup, "VM_ERROR")

    if len(transfers) > 1:
        return make_void_run(step, rollup, "TOO_MANY_TRANSFERS")
    return finish_step(step, rollup, tree.root, transfers, writes=evm.state)


def _run_deposit(evm: _PartialRollup, address: bytes, gwei: int) -> None:
    """Run a deposit as a step, which reads the parent block only after its first update (W9c, W14)."""
    add_balance(evm, address, gwei * GWEI)
    evm.tree.update(evm.state)
    parent, stored_hash = _read_parent(evm)
    _seal(evm, parent, stored_hash, timestamp=parent.timestamp, receipts=[])


def _run_plain_transaction(evm: _PartialRollup, leg: Transaction, timestamp: int, run_code: RunCode) -> Receipt | None:
    """Run a plain wrapper's transaction as a step, and return its receipt, or None if it is invalid (W9d)."""

    def load_and_run(evm: EvmRollup, leg: Transaction) -> CodeResult:
        """Load the recipient's code up to its first absent chunk, and then the keys that it reads (W9c)."""
        code_hash = evm.get_account(leg.to).code_hash
        for index in count():
            if not evm.read(f"c/{code_hash.hex()}/{index}"):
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
    _seal(evm, parent, stored_hash, timestamp=max(parent.timestamp, timestamp), receipts=[receipt])
    return receipt


def _read_parent(evm: _PartialRollup) -> tuple[Header, Digest]:
    """Load the parent's header and its stored hash for a step, which is void if they are malformed (W9c)."""
    value = evm.read("head")
    try:
        head = decode_header(value)
    except rlp.DecodingError, TypeError, ValueError:
        raise _MalformedValueError from None

    if rlp.encode(head) != value or max(head.number, head.timestamp, head.gas_limit) >= HEADER_FIELD_LIMIT:
        raise _MalformedValueError
    return head, evm.read(f"h/{head.number % RECENT_BLOCK_HASHES}")


def _seal(
    evm: _PartialRollup, parent: Header, stored_hash: Digest, timestamp: int, receipts: Sequence[Receipt]
) -> None:
    """Make the step's second update, with the keys that record its block (W9c)."""
    header = make_header(parent, receipts, timestamp, evm.tree.root, evm.parameters)
    entries = list_head_entries(header._replace(coinbase=evm.default_coinbase, prev_randao=keccak(stored_hash)))
    evm.tree.update(entries)
    evm.state |= entries

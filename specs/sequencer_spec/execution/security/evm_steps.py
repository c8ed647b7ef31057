"""Run a deposit or a plain wrapper on an EVM rollup from a witness (W9, W14).

The only code that can run is that of `evm_programs`, and the transaction must neither delegate nor use the mailbox.
"""

from __future__ import annotations

from itertools import count, takewhile

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import InvalidError
from sequencer_spec.ethereum import Transaction, is_delegation
from sequencer_spec.evm_execution import EMPTY_CODE_HASH, Header, Receipt
from sequencer_spec.evm_programs import MARKER_BYTES, MARKER_CONTRACT, ProgramRollup
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.security.steps import StepRun, list_logged_exports, make_applied, make_void
from sequencer_spec.execution.security.witness import LoadError, PartialTree
from sequencer_spec.execution.vm import State
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import RollupId
from sequencer_spec.types.steps import Step
from sequencer_spec.wrappers import list_transactions


class _MalformedValueError(Exception):
    """The step has read a value that only a false state can hold."""


class _PartialRollup(ProgramRollup):
    """A rollup that reads from a partial tree. Its `state` has only the step's writes."""

    def __init__(self, rollup: RollupId, genesis: Genesis, tree: PartialTree) -> None:
        super().__init__(genesis.get_rollup(rollup), genesis)
        self.state, self._tree = {}, tree

    def read(self, key: str) -> bytes:
        if not (value := self.state[key] if key in self.state else self._tree.get(key)):
            return b""
        if not isinstance(value, bytes) or (key.startswith("a/") and len(value) != 72):
            raise _MalformedValueError
        if key.startswith(("s/", "h/")) and len(value) > 32:
            raise _MalformedValueError
        return value

    def can_send(self, address: bytes) -> bool:
        code_hash = self.get_account(address).code_hash
        return code_hash == EMPTY_CODE_HASH or is_delegation(self.read(f"c/{code_hash.hex()}/0"))

    def open_block(self) -> None:
        """Read the parent's header, and then its hash."""
        self.head = _parse_head(self.read("head"))
        self.gas_limit = self.head.gas_limit
        self._prev_randao = keccak(self.read(f"h/{self.head.number % 256}"))

    def run_code(self, leg: Transaction, gas: int) -> tuple[str, int]:
        prefix = f"c/{self.get_account(leg.to).code_hash.hex()}/"
        list(takewhile(bool, (self.read(f"{prefix}{index}") for index in count())))
        if leg.to == MARKER_CONTRACT:
            self.read(f"s/{leg.to.hex()}/{leg.data[:MARKER_BYTES].hex()}")
        return super().run_code(leg, gas)

    def flush(self) -> None:
        """Make the step's first update."""
        self._tree.update(self.state)

    def finish(self, timestamp: int, *receipts: Receipt) -> None:
        """Seal the block, and make the step's second update."""
        self.included, self.has_deposits = list(receipts), True
        block = self.seal(timestamp)
        assert block is not None
        header = block.header._replace(state_root=self._tree.root, prev_randao=self._prev_randao)
        entries: State = {"head": rlp.encode(header), f"h/{header.number % 256}": header.hash}
        self._tree.update(entries)
        self.state |= entries


def _parse_head(value: bytes) -> Header:
    try:
        fields = zip(rlp.decode(value), Header(), strict=True)
        head = Header._make(int.from_bytes(field) if type(kind) is int else bytes(field) for field, kind in fields)
    except (rlp.DecodingError, TypeError, ValueError):
        raise _MalformedValueError from None
    if rlp.encode(head) != value or max(head.number, head.timestamp, head.gas_limit) >= 2**63:
        raise _MalformedValueError
    return head


def run_evm_step(tree: PartialTree, step: Step, rollup: RollupId, genesis: Genesis) -> StepRun:
    """Run a step and update the tree, or raise `InvalidError` if the tree's witness is invalid."""
    chain = _PartialRollup(rollup, genesis, tree)
    try:
        receipt = _run(chain, step, genesis)
    except LoadError:
        return make_void(step, rollup, "WITNESS_LIMIT")
    except _MalformedValueError:
        return make_void(step, rollup, "VM_ERROR")
    if step.bundle is None:
        return make_applied(step, rollup, tree.root, (), chain.state)
    if receipt is None:
        return make_void(step, rollup, "INVALID_TRANSACTION")
    try:
        exports = list(list_logged_exports(step.bundle, 0, receipt.logs if genesis.l1 else ()))
    except InvalidError:
        return make_void(step, rollup, "VM_ERROR")
    return make_applied(step, rollup, tree.root, exports, chain.state)


def _run(chain: _PartialRollup, step: Step, genesis: Genesis) -> Receipt | None:
    """Return the receipt of the step's transaction, unless it is invalid or the step is a deposit."""
    if step.message is not None:
        chain.credit(step.message.to[12:], step.message.amount * GWEI)
        chain.flush()
        chain.open_block()
        chain.finish(chain.head.timestamp)
        return None
    assert step.bundle is not None
    (leg,) = (each.transaction for each in list_transactions(step.bundle, genesis))
    if not chain.can_send(leg.sender):
        return None
    chain.open_block()
    nonce, balance, _ = chain.get_account(leg.sender)
    if leg.max_fee < chain.base_fee or nonce != leg.nonce or balance < leg.gas * leg.max_fee + leg.value:
        return None
    execution = chain.run(leg)
    receipt = Receipt(leg.raw, not execution.failure, execution.gas_used, execution.logs)
    chain.flush()
    chain.finish(max(chain.head.timestamp, step.time_ms // 1_000), receipt)
    return receipt

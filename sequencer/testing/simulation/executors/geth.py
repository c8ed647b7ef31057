"""A simulated execution client, which takes the place of geth beside each executor of a geth rollup (A37).

It runs the node's EVM under the Cancun rules. Like geth, it refuses a block that has an invalid transaction, which
fails the run. Its blocks survive a crash of the executor.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from sequencer.node.executor.geth_genesis import COURIER_BALANCE
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import list_account_entries, read_account, read_code
from sequencer.protocol.ethereum.transaction import Fork, Transaction, decode_transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.items.wrapper import COURIER
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.vm.evm.engine import Engine
from sequencer.vm.evm.execution import REVERTED, Environment, run_to_end
from sequencer.vm.geth.vm import get_block_gas_limit


class GethBlock(NamedTuple):
    """A block and the state after it."""

    head: api.GethHead
    timestamp: int
    state: StateTree


class SimulatedGeth:
    """One executor's chain of blocks."""

    def __init__(self, rollup: Rollup) -> None:
        self._rollup = rollup
        state = build_tree((*rollup.state, *list_account_entries(COURIER, COURIER_BALANCE)))
        self.blocks = [GethBlock(api.GethHead(0, (keccak(b""),), MIN_BASE_FEE, ()), 0, state)]

    def perform(self, call: api.ExecutionCall, peers: Iterable[SimulatedGeth]) -> api.ExecutionCallResult:
        """Return the result of a call. Raise `InvariantViolation` if geth would always refuse it."""
        last = self.blocks[-1]
        if not isinstance(call, api.OpenGeth | api.FetchBlocks) and call.head != last.head.hash:
            raise InvariantViolation("the executor called its geth with another head than the last block")
        match call:
            case api.FetchBlocks(number, digest):
                chains = (peer.blocks[: number + 1] for peer in peers)
                if (chain := next((blocks for blocks in chains if blocks[-1].head.hash == digest), None)) is None:
                    return api.ExecutionCallError("no executor serves the blocks")
                self.blocks = chain
            case api.ReadAccounts(_, addresses):
                return api.GethAccounts({address: _read(last.state, address) for address in addresses})
            case api.SimulateBlock(_, timestamp, transactions):
                return api.SimulatedBlock(self._build(timestamp, b"", transactions).head.receipts)
            case api.SealBlock(_, timestamp, extra_data, raws):
                self.blocks.append(self._build(timestamp, extra_data, list(map(decode_transaction, raws))))
            case _:
                pass
        return self.blocks[-1].head

    def _build(self, timestamp: int, extra_data: bytes, transactions: Sequence[Transaction]) -> GethBlock:
        parent, parent_timestamp, state = self.blocks[-1]
        if timestamp <= parent_timestamp:
            raise InvariantViolation("the executor asked its geth for a block that is not later than its parent")
        limit = get_block_gas_limit(self._rollup)
        number = parent.number + 1
        base_fee = parent.next_base_fee
        environment = Environment(self._rollup.chain_id, number, timestamp, limit, base_fee)
        journal = Journal(state)
        receipts = []
        gas = 0
        for transaction in transactions:
            if transaction.nonce != read_account(journal, transaction.sender).nonce or gas + transaction.gas > limit:
                raise InvariantViolation(
                    f"the executor gave its geth the invalid transaction 0x{transaction.hash.hex()}"
                )
            result = run_to_end(Engine(Fork.CANCUN).execute(journal, environment, transaction, {}))
            output = result.output if result.error == REVERTED else None
            receipts.append(
                api.GethReceipt(transaction.hash, result.error is None, result.logs, output, result.error or "")
            )
            gas += result.gas_used
        digest = keccak(
            b"".join((parent.hash, timestamp.to_bytes(8), extra_data, *(receipt.hash for receipt in receipts)))
        )
        hashes = (*parent.hashes, digest)[-api.RECENT_HASHES :]
        head = api.GethHead(number, hashes, api.adjust_base_fee(base_fee, gas, limit), tuple(receipts))
        journal.flush()
        return GethBlock(head, timestamp, journal.base)


def _read(state: StateTree, address: bytes) -> api.GethAccount:
    account = read_account(state, address)
    return api.GethAccount(account.nonce, account.balance, bool(read_code(state, account.code_hash)))

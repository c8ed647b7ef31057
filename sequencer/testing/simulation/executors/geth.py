"""A simulated execution client, which takes the place of geth beside each executor of a geth rollup (A37).

It runs the node's EVM. Like geth, it refuses a block that has an invalid transaction, which fails the run.
Its blocks survive a crash of the executor.
"""

from collections.abc import Sequence
from typing import NamedTuple

from sequencer.node.extensions.execution_clients.geth.contents import GethAccount, GethReceipt, adjust_base_fee
from sequencer.node.extensions.execution_clients.geth.genesis import COURIER_BALANCE, get_block_gas_limit
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import list_account_entries, read_account, read_code
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.items.extensions.wrapper import COURIER
from sequencer.protocol.primitives import Digest
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.testing.ethereum_client import EthereumClient
from sequencer.testing.simulation.executors.execution_client import SimulatedExecutionClient
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import REVERTED, Environment, run_to_end


class GethBlock(NamedTuple):
    """A block and the state after it."""

    receipts: Sequence[GethReceipt]
    next_base_fee: int
    timestamp: int
    state: StateTree


class SimulatedGeth(EthereumClient, SimulatedExecutionClient):
    """One executor's chain of blocks."""

    def __init__(self, rollup: Rollup) -> None:
        super().__init__(rollup.id, keccak(b""))
        self._rollup = rollup
        state = build_tree((*rollup.state, *list_account_entries(COURIER, COURIER_BALANCE)))
        self.blocks = [GethBlock((), MIN_BASE_FEE, 0, state)]

    def copy_from(self, other: SimulatedGeth, last: int) -> None:
        self.blocks = other.blocks[: last + 1]
        self.heads = other.heads[: last + 1]

    def get_base_fee(self) -> int:
        return self.blocks[-1].next_base_fee

    def read_account(self, address: bytes) -> GethAccount:
        state = self.blocks[-1].state
        account = read_account(state, address)
        return GethAccount(account.nonce, account.balance, bool(read_code(state, account.code_hash)))

    def execute(
        self, block: api.ClientBlock, transactions: Sequence[Transaction], *, is_final: bool
    ) -> tuple[Digest, Sequence[GethReceipt]]:
        _, base_fee, parent_timestamp, state = self.blocks[-1]
        timestamp = block.timestamp
        if timestamp <= parent_timestamp:
            raise InvariantViolation("the executor asked its geth for a block that is not later than its parent")
        limit = get_block_gas_limit(self._rollup)
        environment = Environment(self._rollup.chain_id, block.number, timestamp, limit, base_fee)
        journal = Journal(state)
        receipts = []
        gas = 0
        for transaction in transactions:
            if transaction.nonce != read_account(journal, transaction.sender).nonce or gas + transaction.gas > limit:
                raise InvariantViolation(
                    f"the executor gave its geth the invalid transaction 0x{transaction.hash.hex()}"
                )
            result = run_to_end(Engine().execute(journal, environment, transaction, {}))
            output = result.output if result.error == REVERTED else None
            receipts.append(
                GethReceipt(transaction.hash, result.error is None, result.logs, output, result.error or "")
            )
            gas += result.gas_used
        if is_final:
            journal.flush()
            self.blocks.append(GethBlock(receipts, adjust_base_fee(base_fee, gas, limit), timestamp, journal.base))
        body = b"".join(receipt.hash for receipt in receipts)
        return keccak(block.parent + timestamp.to_bytes(8) + block.position + body), receipts

"""Measure the EVM without a node, as the baseline for a validator's cost per Ethereum transaction.

The measured work is what any Ethereum client has to do: it decodes each transaction, recovers the sender, executes it
and encodes the receipt, and it computes the state, transaction and receipt roots of each block.
"""

import time

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode
from sequencer.protocol.ethereum.block import IncludedTransaction
from sequencer.protocol.ethereum.transaction import decode_transaction
from sequencer.protocol.items.extensions.evm_bundle import EvmItem
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.load.traffic import Traffic
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.ethereum.factory import make_evm_factory
from sequencer.vm.extensions.ethereum.vm import EvmVM, seal_genesis
from sequencer.vm.interface import BlockContext

BLOCK_TRANSACTIONS = 100


class BareVm:
    """Executes plain transactions on a private copy of the state of a genesis with one rollup."""

    def __init__(self, genesis: Genesis, traffic: Traffic) -> None:
        (rollup,) = genesis.rollups
        self._traffic = traffic
        self._factory = make_evm_factory(rollup, genesis)
        self._block = BlockContext(1, genesis.time_ms)
        self._open_block(seal_genesis(build_tree(rollup.state), rollup, genesis))
        self._executed = self._measured = self._cpu_ns = 0

    def execute(self, count: int) -> None:
        """Sign and execute the next transactions. Signing is not measured. Raise `DevnetError` if one fails."""
        items = [self._traffic.make(self._executed + offset, 1).item_bytes for offset in range(count)]
        raws = [decode(item, EvmItem, "item").transactions[0] for item in items]
        start = time.thread_time_ns()
        for raw in raws:
            self._execute(raw)
            self._executed += 1
            if self._executed % BLOCK_TRANSACTIONS == 0:
                self.seal()
        self._cpu_ns += time.thread_time_ns() - start
        self._measured += count

    def pop_us_per_transaction(self) -> float:
        """Seal the open block, and return the mean CPU time of the transactions since the previous call."""
        start = time.thread_time_ns()
        self.seal()
        mean_ns = (self._cpu_ns + time.thread_time_ns() - start) / self._measured
        self._measured = self._cpu_ns = 0
        return mean_ns / 1_000

    def seal(self) -> StateTree:
        """End the open block and return the state after it."""
        self._vm.end_block(self._block)
        self._vm.journal.flush()
        self._open_block(self._vm.journal.base)
        return self._vm.journal.base

    def _open_block(self, state: StateTree) -> None:
        vm = self._factory(state)
        assert isinstance(vm, EvmVM)
        self._vm = vm
        self._environment = vm.get_environment(self._block)

    def _execute(self, raw: bytes) -> None:
        transaction = decode_transaction(raw)
        result = run_to_end(self._vm.execute_transaction(transaction, self._environment, {}))
        if result.error is not None:
            raise DevnetError(f"a benchmark transaction failed on the bare VM: {result.error}", "benchmark_failed")
        receipt = IncludedTransaction(
            raw=raw,
            sender=transaction.sender,
            item_id=transaction.hash,
            is_success=True,
            gas_used=result.gas_used,
            logs=result.logs,
            revert_data=b"",
        )
        run_to_end(self._vm.include(receipt))

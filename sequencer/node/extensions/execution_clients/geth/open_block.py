"""Simulate the block above geth's head without running its earlier transactions again and again (A38g).

geth keeps nothing between two simulations, so each one has to start at the head. A *checkpoint* replaces the block's
first transactions with state overrides that have the same effect. Taking one runs these transactions again, so that
happens only once their repetitions have cost as much.

For example, a block starts with a transaction of 8 million gas, and 100 bundles fail behind it. Each failure needs a
simulation. The first two run that transaction, and the others start from a checkpoint after it.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from hashlib import sha256
from typing import Any, TypeAlias

from sequencer.api.encoding import read_hex
from sequencer.node.extensions.execution_clients.geth.checkpoints import BLOCK_START, Checkpoint, Json, take_checkpoint
from sequencer.node.extensions.execution_clients.geth.connection import Geth
from sequencer.node.extensions.execution_clients.geth.contents import (
    BlockContents,
    GethAccount,
    adjust_base_fee,
    list_senders,
)
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.wrapper import Wrapper, read_wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.sdk.errors import ClientError

Caller: TypeAlias = Callable[[str, list[Any]], Awaitable[Any]]
"""Calls a JSON-RPC method of geth."""

ACCOUNTS_PER_BATCH = 300
"""The accounts to read in one JSON-RPC batch. Each takes three of the 1,000 calls that geth allows."""
CHECKPOINT_GAS = 4_000_000
"""The repeated gas that justifies the requests for a checkpoint, beside the gas that they run."""
REQUEST_GAS = 200_000
"""The gas that takes about as long as the request to trace one transaction."""
TRANSFER_GAS = 21_000
"""The gas of each transaction that a checkpoint does not save, because applying its overrides takes as long."""
MAX_CHECKPOINTS = 8
"""The checkpoints to keep for other predictions. The block's gas limit bounds the size of each."""
MAX_MEASURED_TRANSACTIONS = 1 << 15
_ACCOUNT_METHODS = "eth_getTransactionCount", "eth_getBalance", "eth_getCode"


class GethOpenBlock:
    """The block above one of geth's blocks. Tasks may share it, because it only caches facts about that parent."""

    def __init__(self, geth: Geth, rollup: RollupId, parent: Json) -> None:
        """`parent` is a result of `eth_getBlockByHash`."""
        self.parent_hash = read_hex(parent["hash"], "hash")
        self.parent_timestamp = int(parent["timestamp"], 16)
        self.number = int(parent["number"], 16) + 1
        self.gas_limit = int(parent["gasLimit"], 16)
        self.coinbase = read_hex(parent["miner"], "miner")
        self.base_fee = adjust_base_fee(int(parent["baseFeePerGas"], 16), int(parent["gasUsed"], 16), self.gas_limit)
        self.wrappers: dict[Digest, Wrapper] = {}
        """The block's decoded items."""
        self._geth = geth
        self._rollup = rollup
        self._accounts: dict[bytes, GethAccount] = {}
        self._gas_used: dict[bytes, int] = {}
        """This and the checkpoints have the keys of `_list_keys`."""
        self._checkpoints: dict[bytes, Checkpoint] = {}
        self._repeated_gas = 0
        """The gas that simulations have run again since the last checkpoint was taken."""

    def decode(self, bundle: Bundle, rules: ItemRules) -> Wrapper:
        """Return the transactions of one of the block's items."""
        if bundle.id not in self.wrappers:
            self.wrappers[bundle.id] = read_wrapper(bundle, rules, (self._rollup,))
        return self.wrappers[bundle.id]

    async def admit(self, wrappers: Sequence[Wrapper], timestamp: int) -> BlockContents:
        """Return the valid transactions of these wrappers."""
        senders = {sender for wrapper in wrappers for sender in list_senders(wrapper, self._rollup)}
        await self._read_accounts(sorted(senders - self._accounts.keys()))
        contents = BlockContents(self._rollup, self._accounts, self.base_fee, timestamp)
        for wrapper in wrappers:
            contents.add(wrapper)
        return contents

    async def _read_accounts(self, addresses: Sequence[bytes]) -> None:
        for start in range(0, len(addresses), ACCOUNTS_PER_BATCH):
            part = addresses[start : start + ACCOUNTS_PER_BATCH]
            calls = [(method, [address, self.parent_hash]) for address in part for method in _ACCOUNT_METHODS]
            values = await self._geth.rpc.call_batch(calls)
            for address, nonce, balance, code in zip(part, values[::3], values[1::3], values[2::3], strict=True):
                self._accounts[address] = GethAccount(int(nonce, 16), int(balance, 16), bool(read_hex(code, "code")))

    async def simulate(
        self,
        call: Caller,
        contents: BlockContents,
        *,
        first: int,
        calls: Sequence[Json] = (),
        child: Json | None = None,
        validates: bool = False,
    ) -> list[Json]:
        """Run the block with `eth_simulateV1`, and return geth's results for the transactions from `first` on.

        Further `calls` run at the end of this block, and `child` describes another block. Their results come last.
        With `validates`, geth refuses a transaction that a real block could not contain.
        """
        transactions = contents.transactions
        keys = _list_keys(contents.timestamp, transactions)
        checkpoint = await self._choose_checkpoint(contents, keys[:first])
        block = checkpoint.format_block(self.make_header(contents.timestamp), transactions)
        block["calls"] += calls
        blocks = [block] if child is None else [block, child]
        simulated = await call(
            "eth_simulateV1", [{"blockStateCalls": blocks, "validation": validates}, self.parent_hash]
        )
        results = [result for simulated_block in simulated for result in simulated_block["calls"]]
        del results[: len(checkpoint.payments)]
        if len(self._gas_used) > MAX_MEASURED_TRANSACTIONS:
            self._gas_used.clear()
        for key, result in zip(keys[checkpoint.length :], results, strict=False):
            self._gas_used[key] = int(result["gasUsed"], 16)
        return results[first - checkpoint.length :]

    async def compute_child_base_fee(self, call: Caller, contents: BlockContents) -> int:
        """Return the base fee of the next block if this one ends with these contents."""
        gas_used = 0
        for index, key in enumerate(_list_keys(contents.timestamp, contents.transactions)):
            if key not in self._gas_used:
                results = await self.simulate(call, contents, first=index)
                gas_used += sum(int(result["gasUsed"], 16) for result in results)
                break
            gas_used += self._gas_used[key]
        return adjust_base_fee(self.base_fee, gas_used, self.gas_limit)

    def make_header(self, timestamp: int) -> Header:
        """Return the fields of this block's header that its transactions can observe."""
        return Header(
            parent_hash=self.parent_hash,
            coinbase=self.coinbase,
            number=self.number,
            gas_limit=self.gas_limit,
            timestamp=timestamp,
            base_fee_per_gas=self.base_fee,
        )

    def _count_gas(self, keys: Iterable[bytes]) -> int:
        """Return the gas that a checkpoint would save. A transaction that has never run does not count."""
        return sum(max(0, self._gas_used.get(key, 0) - TRANSFER_GAS) for key in keys)

    async def _choose_checkpoint(self, contents: BlockContents, keys: Sequence[bytes]) -> Checkpoint:
        """Return a checkpoint for as many as possible of the transactions with these keys.

        A new one is taken only once repeated execution has cost more than that would. Otherwise, or if taking it fails,
        return the latest one that fits, which may be the start of the block.
        """
        found = (self._checkpoints[key] for key in reversed(keys) if key in self._checkpoints)
        latest = next(found, BLOCK_START)
        new_gas = self._count_gas(keys[latest.length :])
        self._repeated_gas += new_gas
        block_overhead = self._count_gas(keys[: latest.length])
        calls_overhead = REQUEST_GAS * (len(keys) - latest.length)
        if not new_gas or self._repeated_gas < CHECKPOINT_GAS + new_gas + min(block_overhead, calls_overhead):
            return latest
        self._repeated_gas = 0
        checkpoint = None
        with suppress(ClientError):  # A trace may be too large, or may rest on a wrong one. The verdict must not fail.
            checkpoint = await take_checkpoint(
                geth=self._geth,
                header=self.make_header(contents.timestamp),
                transactions=contents.transactions[: len(keys)],
                previous=latest,
                is_incremental=calls_overhead < block_overhead,
            )
        if checkpoint is None:
            return latest
        self._checkpoints[keys[-1]] = checkpoint
        if len(self._checkpoints) > MAX_CHECKPOINTS:
            del self._checkpoints[next(iter(self._checkpoints))]
        return checkpoint


def _list_keys(timestamp: int, transactions: Iterable[Transaction]) -> list[bytes]:
    """Return a key for each transaction that also identifies everything before it in its block."""
    keys = []
    key = timestamp.to_bytes(8)
    for transaction in transactions:
        key = sha256(key + transaction.hash).digest()
        keys.append(key)
    return keys

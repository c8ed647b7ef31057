"""Run blocks of Solana transactions in memory. After a restart, the executor commits all blocks again."""

import threading
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from hashlib import sha256
from typing import NamedTuple, TypeAlias

from solders.account import Account
from solders.clock import Clock
from solders.pubkey import Pubkey
from solders.transaction import VersionedTransaction
from solders.transaction_metadata import FailedTransactionMetadata

from examples.clients.results import ResultIndex, TransactionResult
from examples.clients.solana.genesis import ABSENT, Genesis
from examples.clients.solana.overhead import FREE_OVERHEAD, compute_overhead
from examples.clients.solana.transactions import (
    decode_transaction,
    encode_sequence,
    list_writable,
    read_compute_limit,
    read_memos,
)
from sequencer.sdk.execution_server import (
    ExecutionBlock,
    ExecutionBundle,
    ExecutionFailure,
    ExecutionHead,
    ExecutionLeg,
)

MAX_QUERY_DATA_BYTES = 512 << 10
LOADERS = frozenset(
    Pubkey.from_string(address)
    for address in (
        "NativeLoader1111111111111111111111111111111",
        "BPFLoader1111111111111111111111111111111111",
        "BPFLoader2111111111111111111111111111111111",
        "BPFLoaderUpgradeab1e11111111111111111111111",
        "LoaderV411111111111111111111111111111111111",
    )
)
"""The owners of programs. Transactions cannot use them, because nothing removes a program from LiteSVM's cache."""


class _Entry(NamedTuple):
    """The state of one address. Its sequence number outlives its account, or closing that would allow a replay."""

    account: Account
    sequence: int


_Journal: TypeAlias = dict[Pubkey, _Entry]
"""What each address held before it was first written."""


class _BlockRun(NamedTuple):
    """The results of running a block, and the journal that undoes it."""

    results: list[ExecutionFailure | None]
    """The failure of each bundle, or None if it has succeeded."""
    journal: _Journal
    transactions: list[TransactionResult]


class SolanaChain:
    """A chain whose gas is Solana's compute units, and whose programs are those of its genesis. Implements `Chain`."""

    def __init__(self, genesis: Genesis) -> None:
        self._runtime = genesis.make_runtime()
        self._lock = threading.RLock()
        """LiteSVM refuses concurrent calls. A query holds this lock only while it copies one account."""
        self._genesis_clock = self._runtime.get_clock()
        self._sequences: dict[Pubkey, int] = {}
        self._cached_sizes: dict[Pubkey, int] = {}
        self._head = ExecutionHead(number=0, hash=genesis.compute_hash(), failed=None)
        self._index = ResultIndex()
        self.queries: dict[str, Callable[..., object]] = {
            "query_account": self.describe_account,
            "query_transaction": self._index.find,
        }
        """The argument of `serve` that lets anybody read this chain."""

    def get_head(self) -> ExecutionHead:
        return self._head

    def get_account(self, address: Pubkey) -> Account:
        """Return the account at an address, or `ABSENT`. Raise `RuntimeError` while another thread runs a block."""
        # The executor repeats a query that overlaps a block, so its caller should not pay for waiting.
        if not self._lock.acquire(blocking=False):
            raise RuntimeError("the chain is running a block; retry later")
        try:
            return self._runtime.get_account(address) or ABSENT
        finally:
            self._lock.release()

    def get_sequence(self, address: Pubkey) -> int:
        """Return the sequence number of the next transaction that this address pays for."""
        return self._sequences.get(address, 0)

    def describe_account(self, address: str, start: int = 0, end: int | None = None) -> dict[str, object]:
        """Answer `query_account`. Addresses are in base58, and the data from `start` to `end` is in base64."""
        account, sequence = self._read(Pubkey.from_string(address))
        data = account.data[start:end]
        if len(data) > MAX_QUERY_DATA_BYTES:
            raise ValueError(
                f"the data has {len(data)} bytes; pass a start and an end at most {MAX_QUERY_DATA_BYTES} apart"
            )
        encoded = b64encode(data).decode()
        return {"lamports": account.lamports, "owner": str(account.owner), "data": encoded, "sequence": sequence}

    def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        with self._lock:
            clock = self._runtime.get_clock()
            run = self._run_block(block)
            self._restore(run.journal)
            self._runtime.set_clock(clock)
        return run.results

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        with self._lock:
            run = self._run_block(block)
            block_hash = self._hash_block(block, run.journal)
        failed = next((bundle.id for bundle, failure in zip(block.bundles, run.results, strict=True) if failure), None)
        self._head = ExecutionHead(block.number, block_hash, failed)
        self._index.add(block.number, run.transactions)
        return self._head

    def _hash_block(self, block: ExecutionBlock, journal: _Journal) -> bytes:
        """Return the hash of a block's parent, its time, and the new state of each address in its journal."""
        digest = sha256(block.parent + block.time_ms.to_bytes(8))
        for address in sorted(journal, key=bytes):
            account, sequence = self._read(address)
            data = account.data
            digest.update(bytes(address) + bytes(account.owner))
            for number in (sequence, account.lamports, account.executable, account.rent_epoch, len(data)):
                digest.update(number.to_bytes(8))
            digest.update(data)
        return digest.digest()

    def _run_block(self, block: ExecutionBlock) -> _BlockRun:
        """Run a block's bundles, and keep the effects of those that succeed."""
        clock = Clock(
            slot=self._genesis_clock.slot + block.number,  # A program cannot run before the slot of its deployment.
            epoch_start_timestamp=0,
            epoch=0,
            leader_schedule_epoch=0,
            unix_timestamp=block.time_ms // 1_000,
        )
        self._runtime.set_clock(clock)
        results = []
        transactions: list[TransactionResult] = []
        block_journal: _Journal = {}
        for bundle in block.bundles:
            journal: _Journal = {}
            with ExitStack() as on_error:
                # After an error, the executor sends the block again. The callbacks run in reverse order.
                on_error.callback(self._restore, block_journal)
                on_error.callback(self._restore, journal)
                failure = self._run_bundle(bundle, journal, transactions)
                on_error.pop_all()
            if failure is None:
                for address, entry in journal.items():
                    block_journal.setdefault(address, entry)
            else:
                self._restore(journal)
            results.append(failure)
        return _BlockRun(results=results, journal=block_journal, transactions=transactions)

    def _run_bundle(
        self, bundle: ExecutionBundle, journal: _Journal, transactions: list[TransactionResult]
    ) -> ExecutionFailure | None:
        """Run a bundle, and append the results of its transactions to `transactions`.

        Return its first failure, or None if it succeeds. A plain bundle succeeds even if its transactions fail.
        """
        for leg in bundle.legs:
            for data, failure in zip(leg.transactions, self._run_leg(leg, journal), strict=True):
                if failure is not None and not bundle.plain:
                    return failure
                error = None if failure is None else f"{failure.code}: {failure.message}"
                transactions.append(TransactionResult(data, error))
        return None

    def _run_leg(self, leg: ExecutionLeg, journal: _Journal) -> Iterator[ExecutionFailure | None]:
        """Run a leg's transactions, and yield the failure of each, or None, before the next one runs."""
        gas = leg.gas
        for data in leg.transactions:
            try:
                transaction = decode_transaction(data)
                memos = read_memos(transaction)
            except ValueError as error:
                yield ExecutionFailure(leg.index, "MALFORMED", str(error))
                continue
            limit = read_compute_limit(transaction)
            if not leg.admits(*memos):
                yield ExecutionFailure(leg.index, "BAD_BINDING", f"the memo must be {leg.binding}")
            elif limit > gas:
                remedy = "raise the leg's gas, or lower the limit with SetComputeUnitLimit"
                yield ExecutionFailure(leg.index, "OUT_OF_GAS", f"the compute limit {limit} exceeds {gas}; {remedy}")
            else:
                gas -= limit
                problem = self._run_transaction(transaction, limit, journal)
                yield ExecutionFailure(leg.index, "REVERT", problem) if problem else None

    def _run_transaction(self, transaction: VersionedTransaction, limit: int, journal: _Journal) -> str | None:
        """Run a transaction with this compute limit. Return why it has failed, or None if it has succeeded."""
        # This check comes first, or the time of a forgery would reveal a private account's sequence number.
        if not all(transaction.verify_with_results()):
            return "a signature is invalid; sign the final message with each required key"
        message = transaction.message
        payer = message.account_keys[0]
        sequence = self.get_sequence(payer)
        if message.recent_blockhash != encode_sequence(sequence):
            return f"recent_blockhash must be {encode_sequence(sequence)}, the fee payer's sequence number {sequence}"
        overhead = compute_overhead(transaction, self._get_size)
        if overhead > max(limit, FREE_OVERHEAD):
            remedy = "raise it with SetComputeUnitLimit, or split the transaction"
            return f"the accounts and precompiles need a compute limit of {overhead}; {remedy}"
        before = {address: self._read(address) for address in list_writable(transaction)}
        owners = [entry.account.owner for entry in before.values()]
        if not LOADERS.isdisjoint([*message.account_keys, *owners]):
            return "a transaction cannot name a loader or write to a program; put programs into the genesis"
        for address, entry in before.items():
            journal.setdefault(address, entry)
            self._cached_sizes.pop(address, None)
        try:
            result = self._runtime.send_transaction(transaction)
        except BaseException as error:
            if type(error).__name__ != "PanicException":  # PyO3 does not export this class.
                raise
            # Every executor gets the same panic, so an error would let one transaction halt the rollup.
            self._restore(before)
            return f"the runtime cannot run this transaction: {error}"
        lamports = self.get_account(payer).lamports
        if lamports == 0:
            self._runtime.set_account(payer, ABSENT)  # LiteSVM keeps an account that a fee has emptied.
        problem = _explain(result) if isinstance(result, FailedTransactionMetadata) else None
        # A failure that has paid no fee must not add a sequence number to the state.
        if problem is None or lamports < before[payer].account.lamports:
            self._sequences[payer] = sequence + 1
        return problem

    def _get_size(self, address: Pubkey) -> int:
        """Return an account's bytes of data. LiteSVM copies them to answer, so it is asked only once per write."""
        size = self._cached_sizes.get(address) or len(self.get_account(address).data)
        if size:
            self._cached_sizes[address] = size
        return size

    def _read(self, address: Pubkey) -> _Entry:
        return _Entry(self.get_account(address), self.get_sequence(address))

    def _restore(self, journal: _Journal) -> None:
        for address, (account, sequence) in journal.items():
            if self.get_account(address) != account:
                self._runtime.set_account(address, account)
                self._cached_sizes.pop(address, None)
            if sequence:
                self._sequences[address] = sequence
            else:
                self._sequences.pop(address, None)


def _explain(result: FailedTransactionMetadata) -> str:
    """Return the errors that the programs have logged, or else the runtime's error."""
    lines = [line for line in result.meta().logs() if "Error" in line or " failed: " in line]
    return "; ".join(lines) or str(result.err())

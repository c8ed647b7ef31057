"""Run one Ethereum transaction on revm, which `native/` binds. `native/src/messages.rs` defines the same messages.

A transaction runs in *slices* of about `GAS_PER_SLICE` gas, so that the node can vote between them. `Engine.execute` is
therefore a generator, which yields after each slice but the last. revm reads the state through a `_StateReader`, keeps
its changes to itself, and returns them all at the end.

For example, a plain transfer of 21,000 gas ends in its first slice, and the generator returns without yielding. A loop
that burns a million gas yields about ten times, and the journal is still unchanged at each of those pauses.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple, TypeAlias

import msgspec

from sequencer.protocol import native
from sequencer.protocol.errors import InvariantViolation, LocalError
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.console import CONSOLE_ADDRESS, MAX_CONSOLE_BYTES, MAX_CONSOLE_CALLS, ConsoleOutput
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, FIRST_WRITE_GAS, SWITCH_ADDRESS, compute_alias
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal
from sequencer.vm.extensions.ethereum.execution import (
    GAS_PER_SLICE,
    REVERTED,
    AccessedAccount,
    Environment,
    Execution,
    Sliced,
    Tracer,
    TransientStorage,
)
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError

RESPONSIVE_WAIT_SECONDS = 0.002
"""The `Engine.wait_seconds` of a node, which must keep voting while another thread works."""
_GETH_ERRORS = {
    "Revert": REVERTED,
    "OutOfGas": "out of gas",
    "StackUnderflow": "stack underflow",
    "StackOverflow": "stack limit reached 1024 (1023)",
    "InvalidJump": "invalid jump destination",
    "OpcodeNotFound": "invalid opcode",
    "InvalidFEOpcode": "invalid opcode: INVALID",
    "NotActivated": "invalid opcode",
    "OutOfOffset": "return data out of bounds",
    "CreateCollision": "contract address collision",
    "CreateContractSizeLimit": "max code size exceeded",
    "CreateContractStartingWithEF": "invalid code: must not begin with 0xef",
    "CreateInitCodeSizeLimit": "max initcode size exceeded",
    "PrecompileError": "precompile failed",
    "PrecompileErrorWithContext": "precompile failed",
}
"""geth's messages for the ways in which revm ends a transaction."""
_CROSSING_RULES = CALLS_ADDRESS, SWITCH_ADDRESS, FIRST_WRITE_GAS
_CONSOLE_OPTIONS = CONSOLE_ADDRESS, MAX_CONSOLE_CALLS, MAX_CONSOLE_BYTES

JournalFinder: TypeAlias = Callable[[int], tuple[Journal, Environment] | None]
"""Returns the state and the block of another chain by its id, or None if the transaction may not call it."""


class _AccountChange(msgspec.Struct, array_like=True, gc=False):
    address: bytes
    account: tuple[int, bytes, bytes] | None
    code: bytes
    storage: list[tuple[bytes, bytes]]


class _CalledChain(msgspec.Struct, array_like=True, gc=False):
    chain_id: int
    logs: tuple[Log, ...]
    changes: list[_AccountChange]


class _Response(msgspec.Struct, array_like=True, gc=False):
    error: str | None
    output: bytes
    gas_spent: int
    gas_used: int
    logs: tuple[Log, ...]
    changes: list[_AccountChange]
    called: list[_CalledChain]
    trace: bytes
    console: ConsoleOutput | None


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Response).decode


class _StateReader:
    """Answers the engine's reads. Empty bytes stand for something that does not exist, and None pauses the engine."""

    def __init__(self, chain_id: int, sender: bytes, journal: Journal, find_journal: JournalFinder | None) -> None:
        self.journals = {chain_id: journal}
        self._signer = chain_id, sender
        self._find_journal = find_journal
        self.missing: NotLoadedError | None = None
        """Why the latest read has paused the engine, which repeats that read in its next slice."""

    def _read(self, chain_id: int, key: str) -> bytes | None:
        try:
            value = layout.read_bytes(self.journals[chain_id], key)
        except NotLoadedError as error:
            if self.missing is not None:
                raise
            self.missing = error.with_traceback(None)
            return None
        self.missing = None
        return value

    def read_account(self, chain_id: int, address: bytes) -> bytes | None:
        """Return the nonce in 8 bytes, the balance in 32 bytes and the code hash, or None for an absent account."""
        return self._read(chain_id, layout.make_account_key(address))

    def read_code(self, chain_id: int, code_hash: bytes) -> bytes:
        return layout.read_code(self.journals[chain_id], code_hash)

    def read_storage(self, chain_id: int, address: bytes, slot: bytes) -> bytes | None:
        return self._read(chain_id, layout.make_storage_key(address, int.from_bytes(slot)))

    def read_block_hash(self, chain_id: int, number: int) -> bytes | None:
        return self._read(chain_id, layout.make_block_hash_key(number))

    def open_chain(self, chain_id: int) -> bytes:
        """Return the block and the `tx.origin` of another chain, or no bytes if it cannot be called."""
        if self._find_journal is None:
            return b""
        found = self._find_journal(chain_id)
        if found is None:
            return b""
        journal, environment = found
        self.journals[chain_id] = journal
        return _encode((environment, compute_alias(*self._signer)))


class _RecordingReader(_StateReader):
    """A state reader that records the accounts and slots that it reads.

    revm's tracers report only the reads on the transaction's own chain.
    """

    def __init__(self, chain_id: int, sender: bytes, journal: Journal, find_journal: JournalFinder | None) -> None:
        super().__init__(chain_id, sender, journal, find_journal)
        self._slots = defaultdict[int, dict[bytes, set[bytes]]](dict)

    def read_account(self, chain_id: int, address: bytes) -> bytes | None:
        self._slots[chain_id].setdefault(address, set())
        return super().read_account(chain_id, address)

    def read_storage(self, chain_id: int, address: bytes, slot: bytes) -> bytes | None:
        self._slots[chain_id].setdefault(address, set()).add(slot)
        return super().read_storage(chain_id, address, slot)

    def list_accounts(self, chain: _CalledChain) -> list[AccessedAccount]:
        """Return what was accessed on a chain whose changes have not been applied yet."""
        journal = self.journals[chain.chain_id]
        changes = {change.address: change for change in chain.changes}
        accounts = []
        for address, read in sorted(self._slots[chain.chain_id].items()):
            change = changes.get(address, _AccountChange(address, None, b"", []))
            before = after = layout.read_account(journal, address)
            if change.account is not None:
                nonce, balance, code_hash = change.account
                after = layout.EvmAccount(nonce, int.from_bytes(balance), code_hash)
            new = {int.from_bytes(slot): int.from_bytes(value) for slot, value in change.storage}
            old = {slot: layout.read_storage(journal, address, slot) for slot in {*map(int.from_bytes, read), *new}}
            slots = {slot: (value, new.get(slot, value)) for slot, value in sorted(old.items())}
            accounts.append(AccessedAccount(address, before, after, slots))
        return accounts


class Engine(NamedTuple):
    """Runs Ethereum transactions on revm, under the Osaka rules. None of its settings affects a result."""

    wait_seconds: float | None = None
    """How long a slice waits for an expensive precompile or trace, which another thread computes.

    None waits until it has finished, which makes the number of slices deterministic.
    """
    shares_code: bool = True
    """Whether to use the thread's cache of analysed code, which spares reads and so would change a witness (W9c)."""
    records_console: bool = False
    """Whether to fill `Execution.console`."""

    def execute(
        self,
        journal: Journal,
        environment: Environment,
        transaction: Transaction,
        transient: TransientStorage,
        tracer: Tracer | None = None,
        find_journal: JournalFinder | None = None,
    ) -> Sliced[Execution]:
        """Apply a transaction, including its nonce and fees, to the journal, which must not change meanwhile.

        `transient` is the initial content of every chain's transient storage. All slices must run in one thread.
        Journals are written only in the last slice, so the caller may close the generator before that.

        Raises:
            InvariantViolation: The caller has not checked the transaction, its fee or its sender's balance (A31), or
                the state has a malformed value.
            LocalError: The tracer's options are invalid, or the trace exceeds its limit.
            NotLoadedError: A journal lacks a value of its upstream, and the caller has not loaded it when asked.
        """
        slots = [(address, slot.to_bytes(32), value) for (address, slot), value in transient.items()]
        console = _CONSOLE_OPTIONS if self.records_console else None
        request = (
            environment,
            _list_fields(transaction),
            _CROSSING_RULES,
            slots,
            GAS_PER_SLICE,
            self.shares_code,
            tracer,
            console,
        )
        run = native.extension.Run(_encode(request))
        make_reader = _StateReader if tracer is None else _RecordingReader
        reader = make_reader(environment.chain_id, transaction.sender, journal, find_journal)
        try:
            while (encoded := run.step(reader, self.wait_seconds)) is None:
                yield reader.missing
        except OverflowError:
            remedy = "use the callTracer, or set disableStack and disableStorage and leave enableMemory off"
            raise LocalError(f"the trace is too large; {remedy}", check="trace.size") from None
        except ValueError as error:
            if tracer is not None:
                raise LocalError(f"cannot trace with these options: {error}", check="trace.options") from None
            raise InvariantViolation(f"the EVM refused transaction 0x{transaction.hash.hex()}: {error}") from None
        finally:
            del run  # A traceback could otherwise keep it alive until another thread collects it.
        return _apply_response(_decode(encoded), journal, reader)


def _apply_response(response: _Response, journal: Journal, reader: _StateReader) -> Execution:
    """Write a finished transaction's changes to the journals of all its chains, and return its result."""
    for change in response.changes:
        _apply_change(journal, change)
    failure = response.error and _GETH_ERRORS.get(response.error.partition("(")[0], "exceptional halt")
    gas_spent = max(response.gas_spent, response.gas_used)  # The calldata floor can exceed what the code spent.
    execution = Execution(failure, response.output, gas_spent, response.gas_used, response.logs, response.trace)
    if response.console and any(response.console):
        execution = execution._replace(console=response.console)
    if not response.called:
        return execution
    if isinstance(reader, _RecordingReader):
        accounts = {chain.chain_id: reader.list_accounts(chain) for chain in response.called}
        execution = execution._replace(remote_accounts=accounts)
    for chain in response.called:
        for change in chain.changes:
            _apply_change(reader.journals[chain.chain_id], change)
    return execution._replace(
        called_chains=tuple(chain.chain_id for chain in response.called),
        remote_logs=tuple((chain.chain_id, chain.logs) for chain in response.called if chain.logs or chain.changes),
    )


def _list_fields(transaction: Transaction) -> tuple[object, ...]:
    return (
        transaction.type,
        transaction.sender,
        transaction.gas,
        transaction.max_fee_per_gas.to_bytes(32),
        transaction.max_priority_fee_per_gas.to_bytes(32),
        transaction.to or None,
        transaction.value.to_bytes(32),
        transaction.data,
        transaction.access_list,
        [
            (authorization.chain_id.to_bytes(32), authorization.address, authorization.nonce, authorization.authority)
            for authorization in transaction.authorizations
        ],
    )


def _apply_change(journal: Journal, change: _AccountChange) -> None:
    if change.account is not None:
        nonce, balance, code_hash = change.account
        account = layout.EvmAccount(nonce, int.from_bytes(balance), code_hash)
        journal.set(layout.make_account_key(change.address), account.to_bytes())
        for key, chunk in layout.list_code_entries(code_hash, change.code):
            journal.set(key, chunk)
    for slot, value in change.storage:
        journal.set(layout.make_storage_key(change.address, int.from_bytes(slot)), value)

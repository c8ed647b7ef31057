"""The `VM` of a rollup that an execution client runs in another process (A38).

Its state is the chain of committed blocks, each with its transactions and its certified hash. That state follows from
the log alone, so replay needs no client, and it suffices to rebuild a client that has lost its own state.

    blocks              the number of the last committed block
    blocks/<n>/hash     the hash of block n
    blocks/<n>/<i>      the i-th 1,024 bytes of the encoded `ClientBlock`

A bundle that is not yet decided runs only if the client's result for it is cached. Otherwise it has no verdict.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import count, takewhile
from typing import TypeAlias

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import WireStruct, decode, encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.state import State, read_bytes
from sequencer.protocol.host.execution_api import BlockResult, ExecuteBlock, InvalidTransaction
from sequencer.protocol.items.attestation import ExecutorCertificate, VerdictAttestation
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.legacy_wrapper import decode_block_outputs, encode_block_outputs
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Digest, RollupId
from sequencer.protocol.results.proofs import encode_certificate_file
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.builtin.interpreter import BuiltinVM
from sequencer.vm.interface import BlockContext, LegFailure, Outputs, VMFactory

HEAD_KEY = "blocks"

ResultCache: TypeAlias = dict[Digest, dict[Digest, BlockResult]]
"""The client's results by bundle id and parent hash. They affect votes and disputes, but never the committed state."""


class ClientBlock(WireStruct, frozen=True):
    """A block of the rollup, which holds one bundle's transactions."""

    call: ExecuteBlock
    is_plain: bool
    """Whether it holds a plain transaction, which commits even if it reverts."""
    hash: Digest
    state_root: Digest
    certificate_file: bytes
    """The YES that committed it, as evidence for a dispute. It is empty for a speculative block."""


def read_head_number(state: State) -> int:
    """Return the number of the last block, or 0 if there is none."""
    value = state.get(HEAD_KEY)
    return value if isinstance(value, int) else 0


def read_block_hash(state: State, number: int) -> Digest:
    """Return a block's hash, which is zero for block 0."""
    return read_bytes(state, f"{HEAD_KEY}/{number}/hash") or ZERO_DIGEST


def read_block(state: State, number: int) -> ClientBlock:
    """Return one of the blocks from 1 to the head."""
    chunks = takewhile(bool, (read_bytes(state, f"{HEAD_KEY}/{number}/{index}") for index in count()))
    return decode(b"".join(chunks), ClientBlock, "block")


def make_client_factory(rollup: Rollup, genesis: Genesis) -> VMFactory:
    """Return the factory of a rollup's VMs, which share a new cache."""
    return partial(ClientVM, rollup.id, {})


class ClientVM(BuiltinVM):
    """Appends a block for each bundle. The bundle's first leg on the rollup stands for all its legs there."""

    def __init__(self, rollup: RollupId, results: ResultCache, state: StateTree) -> None:
        super().__init__({}, {}, state)
        self.results = results
        """Shared by all VMs of one engine."""
        self.missing: tuple[Digest, list[ExecuteBlock]] | None = None
        """The first bundle without a cached result, and the calls that lead from the committed head to its block."""
        self._rollup = rollup

    def execute_leg(  # type: ignore[override]  # Unlike a built-in VM, it may have no result.
        self, bundle: Bundle, index: int, earlier_outputs: Sequence[Outputs | None], block: BlockContext
    ) -> Outputs | LegFailure | None:
        legs = self._list_legs(bundle)
        if index != legs[0]:
            return {}
        if failure := self._check_deadline(bundle, block):
            return failure
        call = self._make_call(bundle, block)
        result = self.results.get(bundle.id, {}).get(call.parent_hash)
        if result is None:
            if self.missing is None:
                speculative = range(read_head_number(self.snapshot()) + 1, call.number)
                self.missing = bundle.id, [*(read_block(self._journal, number).call for number in speculative), call]
            return None
        if isinstance(result, InvalidTransaction):
            return self._fail("INVALID_TRANSACTION", legs[result.index], result.message)
        if result.first_revert is not None and not _is_plain(bundle):
            return self._fail("REVERTED", legs[result.first_revert], describe_revert(result.revert_data))
        self._append(ClientBlock(call, _is_plain(bundle), result.hash, result.state_root, b""))
        return encode_block_outputs(result.hash, result.state_root)

    def append_certified(self, bundle: Bundle, block: BlockContext, certificate: ExecutorCertificate) -> bool:
        """Append a committed bundle's block as certified, for the client to confirm later.

        Return False and do nothing if the bundle had expired, which shows that the certificate is false.
        """
        if self._check_deadline(bundle, block):
            return False
        assert isinstance(certificate.attestation, VerdictAttestation)
        hashes = decode_block_outputs({name: word for _, name, word in certificate.attestation.outputs})
        call = self._make_call(bundle, block)
        self._append(ClientBlock(call, _is_plain(bundle), *hashes, encode_certificate_file(certificate)))
        return True

    def _list_legs(self, bundle: Bundle) -> list[int]:
        return [index for index, leg in enumerate(bundle.legs) if leg.rollup == self._rollup]

    def _check_deadline(self, bundle: Bundle, block: BlockContext) -> LegFailure | None:
        result = super().execute_leg(bundle, self._list_legs(bundle)[0], (), block)  # The leg has only conditions.
        return result if isinstance(result, LegFailure) else None

    def _make_call(self, bundle: Bundle, block: BlockContext) -> ExecuteBlock:
        head = read_head_number(self._journal)
        transactions = tuple(bundle.legs[index].entries[0] for index in self._list_legs(bundle))
        return ExecuteBlock(head + 1, read_block_hash(self._journal, head), block.time_ms // 1_000, transactions)

    def _fail(self, code: str, leg: int, detail: str) -> LegFailure:
        return LegFailure(self._rollup, code, f"legs[{leg}].entries[0]", "a successful transaction", detail)

    def _append(self, block: ClientBlock) -> None:
        data, number = encode(block), block.call.number
        self._journal.set(HEAD_KEY, number)
        self._journal.set(f"{HEAD_KEY}/{number}/hash", block.hash)
        for index, start in enumerate(range(0, len(data), MAX_VALUE_BYTES)):
            self._journal.set(f"{HEAD_KEY}/{number}/{index}", data[start : start + MAX_VALUE_BYTES])


def _is_plain(bundle: Bundle) -> bool:
    return not bundle.legs[0].conditions

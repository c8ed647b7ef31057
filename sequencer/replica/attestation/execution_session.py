"""Keep an executor's execution client in step with the log, and obtain the results that its votes need (A37, A38).

The session has one call in flight. Its first task is to have the client execute and finalize every committed block,
which checks each certificate against the client and also rebuilds a client that has lost its state. After that, it
executes the undecided bundles on the branch that speculation predicts.
"""

from __future__ import annotations

from sequencer.execution.atomicity.audit import Dispute
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    MAX_TENTATIVE_BLOCKS,
    BlockResult,
    BuiltBlock,
    ExecuteBlock,
    ExecutionCall,
    ExecutionCallError,
    FinalBlock,
    FinalizeBlock,
    OpenExecutionClient,
)
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.replica.attestation.attestation_pool import MAX_VOTES_PER_BUNDLE
from sequencer.vm.client import ClientBlock, ClientVM, read_block, read_block_hash, read_head_number
from sequencer.vm.interface import VM


class ExecutionSession:
    """Chooses the calls to the execution client of one rollup, and tracks the client's chain."""

    def __init__(self, engine: ExecutionEngine, rollup: RollupId) -> None:
        self._engine = engine
        self._rollup = rollup
        vm = engine.create_vms().get(rollup)
        self._results = vm.results if isinstance(vm, ClientVM) else {}
        self._final: FinalBlock | None = None
        """The client's last final block, or None while no session is open."""
        self._tentative: list[BuiltBlock] = []
        """The client's blocks above it."""
        self._call: ExecutionCall | None = None
        self._called_bundle: Digest | None = None
        """The undecided bundle whose result the call in flight asks for."""
        self._missing: tuple[Digest, list[ExecuteBlock]] | None = None
        self.error: str | None = None
        """The latest error, until the client has caught up again."""

    @property
    def _state(self) -> StateTree:
        return self._engine.get_state(self._rollup)

    @property
    def cached_results(self) -> int:
        """The number of cached results. Each undecided bundle has at most `MAX_VOTES_PER_BUNDLE`."""
        return sum(map(len, self._results.values()))

    @property
    def final_number(self) -> int | None:
        """The client's last final block, or None unless it is known to be a committed one."""
        final = self._final
        if final is None or self._engine.is_frozen(self._rollup) or final.number > read_head_number(self._state):
            return None
        return final.number if final.hash == read_block_hash(self._state, final.number) else None

    @property
    def has_confirmed_head(self) -> bool:
        """Whether the client has built the last committed block with its certified hash."""
        if self.final_number is None:
            return False
        head = read_head_number(self._state)
        return self._get_hash(head) == read_block_hash(self._state, head)

    def _get_hash(self, number: int) -> Digest | None:
        """Return the hash of the client's block, unless that is below its last final block or does not exist."""
        assert self._final is not None
        chain = [self._final.hash, *(block.hash for block in self._tentative)]
        return chain[number - self._final.number] if 0 <= number - self._final.number < len(chain) else None

    def on_executed(self) -> None:
        """Discard the results for decided bundles, and the prediction that preceded the block."""
        self._missing = None
        for bundle_id in [each for each in self._results if self._engine.get_pending(each) is None]:
            del self._results[bundle_id]

    def on_predicted(self, vm: VM | None) -> None:
        """Note the result that a speculation pass over this scratch VM lacked."""
        self._missing = vm.missing if isinstance(vm, ClientVM) else None

    def on_response(self, response: ExecutionClientResponded) -> None:
        """Process the result of the call in flight, or an error that arrived while there was none."""
        if response.call != self._call:
            return  # The error crossed a call, which will fail too if the client is still broken.
        call, result, self._call = response.call, response.result, None
        if isinstance(result, ExecutionCallError):
            self._final, self._tentative, self.error = None, [], result.message
        elif isinstance(result, FinalBlock):
            finalized = result.number - self._final.number if self._final else 0
            self._final = result if result.number else FinalBlock(0, ZERO_DIGEST)
            del self._tentative[:finalized]
        elif not self._engine.is_frozen(self._rollup):
            assert isinstance(call, ExecuteBlock)
            self._on_executed_block(call, result)

    def _on_executed_block(self, call: ExecuteBlock, result: BlockResult) -> None:
        assert self._final is not None
        del self._tentative[call.number - self._final.number - 1 :]
        if isinstance(result, BuiltBlock):
            self._tentative.append(result)
        if self._called_bundle is not None and self._engine.get_pending(self._called_bundle) is not None:
            results = self._results.setdefault(self._called_bundle, {})
            results[call.parent_hash], self._missing = result, None
            if len(results) > MAX_VOTES_PER_BUNDLE:
                del results[next(iter(results))]
        if call.number <= read_head_number(self._state):
            block = read_block(self._state, call.number)
            if block.call == call and (offence := _find_offence(block, result)):
                self._engine.freeze(self._rollup, Dispute(block.certificate_file, offence))

    def poll(self) -> ExecutionCall | None:
        """Return the next call, if one is due and none is in flight."""
        if self._call is not None or self._engine.is_frozen(self._rollup):
            return None
        self._called_bundle = None
        self._call = self._choose_call()
        return self._call

    def _choose_call(self) -> ExecutionCall | None:
        final, head = self._final, read_head_number(self._state)
        if final is None:
            return OpenExecutionClient()
        if final.number > head:
            return None  # This node has lost recent blocks, and will download them again.
        if self.final_number is None:
            certificate = read_block(self._state, final.number).certificate_file
            self._engine.freeze(self._rollup, Dispute(certificate, "false outputs"))
            return None
        if final.number < head:
            return self._catch_up(final.number, head)
        self.error = None
        return self._speculate()

    def _catch_up(self, final: int, head: int) -> ExecutionCall:
        """Finalize the tentative blocks that were committed, or else execute the next committed block."""
        call: ExecutionCall | None = None
        for number, built in zip(range(final + 1, head + 1), self._tentative, strict=False):
            if _find_offence(read_block(self._state, number), built):
                break
            call = FinalizeBlock(number, built.hash)
        return call or read_block(self._state, final + 1).call

    def _speculate(self) -> ExecuteBlock | None:
        """Return the call for the missing result, or for its first ancestor that the client has discarded."""
        if self._missing is None or len(self._missing[1]) > MAX_TENTATIVE_BLOCKS:
            return None
        bundle_id, calls = self._missing
        call = next(each for each in reversed(calls) if self._get_hash(each.number - 1) == each.parent_hash)
        self._called_bundle = bundle_id if call is calls[-1] else None
        return call


def _find_offence(block: ClientBlock, result: BlockResult) -> str | None:
    """Return how the certificate of a committed block contradicts the client's result, if it does (A12)."""
    if not isinstance(result, BuiltBlock) or (result.first_revert is not None and not block.is_plain):
        return "a false YES"
    return None if (result.hash, result.state_root) == (block.hash, block.state_root) else "false outputs"

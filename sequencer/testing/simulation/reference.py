"""Run the executable specification on the node's objects, as the oracle of the simulator and the property tests.

The two implementations share no types, so objects cross as their encodings. The specification takes over the results of
the node's stateless checks, because simulations use a cheaper signature scheme. Conformance vectors test those checks.
It has no EVM, so it is given the results of the simulation's programs, and the replay of a challenged EVM step. It
still runs such steps itself on the true state.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any, TypeAlias

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.directory import amend_genesis, decode_directory
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode as decode_node_object
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.items.attestation import ExecutorCertificate
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.accusation import Accusation
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.extensions.inbox import ListedEntry
from sequencer.protocol.items.extensions.steps import Step, StepResult
from sequencer.protocol.items.inbox_checks import CertifiedRange
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.leaves import ExecutionEntry
from sequencer.protocol.items.outcome import ItemResult, Rejection, Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, RollupId
from sequencer.protocol.share_allocation import ValidatorShares
from sequencer.testing.divergence import (
    SPECIFICATION,
    BlockExecution,
    Divergence,
    States,
    find_divergence,
)
from sequencer.testing.simulation.vault_program import run_simulated_code
from sequencer_spec.encoding import decode
from sequencer_spec.encoding import encode as encode_spec_object
from sequencer_spec.ethereum import EvmTerms, decode_transaction
from sequencer_spec.execution.block import apply_block
from sequencer_spec.execution.commitment import compute_commitment, list_execution_entries
from sequencer_spec.execution.genesis import make_genesis_state
from sequencer_spec.execution.plugins import PluginVm
from sequencer_spec.execution.state import ChainState, Environment
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.types import (
    attestation,
    block,
    bundle,
    encryption,
    genesis,
    inbox,
    item,
    outcome,
    staking,
    steps,
)

PLUGIN_VM = "exchange"
"""A plug-in with the operations of `amm`, which is therefore its model in the specification."""

Replay: TypeAlias = Callable[[Genesis, RollupId, Digest, Sequence[bytes], Step], StepResult | None]
"""Returns the result of a rollup's step under a root, or None if the witness is invalid (W9b)."""


@lru_cache(maxsize=1_024)
def _decode(data: bytes, annotation: Any) -> Any:
    return decode(data, annotation)


def translate(value: object, annotation: Any) -> Any:
    """Return one of the node's wire objects as the specification's type `annotation`."""
    return _decode(encode(value), annotation)


def translate_back(value: object, annotation: Any) -> Any:
    """Return one of the specification's objects as the node's type `annotation`."""
    return decode_node_object(encode_spec_object(value), annotation, "object")


def _translate_item(checked: CheckedItem) -> item.CheckedItem:
    if isinstance(checked, Rejection):
        return outcome.Rejection(outcome.Reason(checked.reason.value))
    if isinstance(checked, SignedBundle):
        return item.SignedBundle(translate(checked.bundle, bundle.Bundle), checked.signatures)
    if isinstance(checked, ExecutorCertificate):
        attested = translate(checked.attestation, attestation.Attestation)
        differences = tuple(attestation.ListDifference(*difference) for difference in checked.differences)
        return attestation.ExecutorCertificate(attested, checked.signers, checked.signatures, differences)
    if isinstance(checked, Accusation):
        accusation: staking.Accusation = translate(checked, staking.Accusation)
        return accusation
    if isinstance(checked, ListedEntry):
        return inbox.ListedEntry(checked.index, checked.entry.to_bytes(), checked.rollup is not None)
    if isinstance(checked, CertifiedRange):
        inbox_range = checked.inbox_range
        body = inbox.InboxBody(
            checked.epoch, inbox_range.first_index, inbox_range.previous_hash, inbox_range.entries, checked.signers
        )
        entries: list[Any] = [(data, _translate_item(entry)) for data, entry in checked.items]
        return item.CertifiedRange(body, tuple(entries))
    if isinstance(checked, EvmBundle):
        transactions = tuple(decode_transaction(transaction.raw) for transaction in checked.transactions)
        return item.EvmBundle(translate(checked.terms, EvmTerms), transactions, checked.rollups)
    raise InvariantViolation("no batch has a delivery")


class ReferenceInterpreter(ChainState):
    """The specification's state, which includes that of the external rollups."""

    def __init__(
        self,
        network: Genesis,
        check_plaintext: Callable[[bytes, Bundle], CheckedItem] | None = None,
        replay_evm_step: Replay | None = None,
    ) -> None:
        """Start from the genesis state.

        `check_plaintext` replaces the specification's checks, which accept only real signatures (H5).
        """

        def check(data: bytes, encrypted: bundle.Bundle, _: genesis.Genesis) -> item.CheckedItem:
            assert check_plaintext is not None
            return _translate_item(check_plaintext(data, translate_back(encrypted, Bundle)))

        def replay(rollup: RollupId, root: Digest, witness: Sequence[bytes], step: steps.Step) -> Any:
            assert replay_evm_step is not None
            result = replay_evm_step(self.network, rollup, root, witness, translate_back(step, Step))
            return None if result is None else translate(result, steps.StepResult)

        environment = Environment(
            run_simulated_code, replay if replay_evm_step else None, plugins={PLUGIN_VM: PluginVm("amm")}
        )
        if check_plaintext is not None:
            environment = replace(environment, check_plaintext=check)
        super().__init__(**vars(make_genesis_state(translate(network, genesis.Genesis), environment)))
        self.network = network
        """The node's genesis with the directory that the specification has computed for the next block."""

    def apply(
        self, header: BlockHeader, items: Sequence[tuple[bytes, CheckedItem]], shares: Sequence[ValidatorShares] = ()
    ) -> tuple[ItemResult, ...]:
        """Apply a block and return each item's result."""
        self._header = header
        translated = [(data, _translate_item(checked)) for data, checked in items]
        position = BlockPosition(
            height=header.height,
            time_ms=header.time_ms,
            is_closing=header.is_closing,
            view=header.view,
            parent_view=header.parent_view,
            is_lagging=header.is_lagging,
        )
        results = apply_block(
            self, position, translated, [translate(share, encryption.ValidatorShares) for share in shares]
        )
        if self.directory.digest != self.network.directory_digest:
            self._amend_network()
        return tuple(
            ItemResult(result.index, result.item_id, Status(result.status), result.reason, result.fee)
            for result in results
        )

    def _amend_network(self) -> None:
        self.network = amend_genesis(self.network, decode_directory(encode_spec_object(self.directory.in_force)))

    def read_states(self, namespaces: Iterable[RollupId]) -> States:
        """Return the latest states of those namespaces that exist and are not frozen."""
        return {
            namespace: self.system_state if namespace == SYSTEM_NAMESPACE else self.get_state(namespace, None)
            for namespace in namespaces
            if namespace == SYSTEM_NAMESPACE or (namespace in self.base and namespace not in self.frozen)
        }

    def compare(self, actual: BlockExecution) -> Divergence | None:
        """Return how a node's result of the latest block differs, or None if it agrees.

        Comparing a commitment hashes every state.
        """
        expected = BlockExecution(SPECIFICATION, self.read_states(actual.states))
        if actual.commitment is not None:
            commitment = compute_commitment(self, translate(self._header, block.BlockHeader), actual.commitment.parent)
            entries = [translate_back(entry, ExecutionEntry) for entry in list_execution_entries(self)]
            expected = replace(expected, commitment=translate_back(commitment, Commitment), entries=entries)
        return find_divergence(self.height, expected, actual, self.network)

    def compute_commitment_digest(self, parent: Digest) -> Digest:
        """Return the digest of the latest block's commitment, given the previous one. This hashes every state."""
        return compute_commitment(self, translate(self._header, block.BlockHeader), parent).digest

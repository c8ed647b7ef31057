"""Answer the queries of a case with the specification."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import fields, replace
from typing import NamedTuple

import rlp
from eth_hash.auto import keccak

from sequencer_spec.claims import ClaimKind
from sequencer_spec.encoding import encode
from sequencer_spec.evm_blocks import encode_receipts
from sequencer_spec.evm_calls import encode_system_transaction
from sequencer_spec.execution.certificates import check_attestation, find_undecided
from sequencer_spec.execution.commitment import list_execution_entries, list_outcomes
from sequencer_spec.execution.deadlines import count_ticks_left
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.evm.development import list_mined_items
from sequencer_spec.execution.secured_rollups.bonds import is_bonded
from sequencer_spec.execution.secured_rollups.execution import make_true_assertion
from sequencer_spec.execution.state import ChainState, Decision
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.code_results import read_results
from sequencer_spec.generators.execution.run import Chain, run_until
from sequencer_spec.generators.samples import to_wire
from sequencer_spec.merkle import MerklePath
from sequencer_spec.proofs import (
    AbortedBundle,
    AbsenceProof,
    CertifiedChain,
    CommittedBundle,
    CommittedEvmBlock,
    DataProof,
    EffectsProof,
    EntryProof,
    InclusionProof,
    KeyProof,
    ListProof,
    PositionProof,
    Receipt,
    StateProof,
)
from sequencer_spec.state_tree import TreeProof, compute_state_root
from sequencer_spec.types.attestation import HeartbeatAttestation
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, ExecutionEntry, list_namespace_entries
from sequencer_spec.types.item import CheckedItem, EvmBundle, compute_item_id, get_item_kind, list_leaves, list_legs
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Height, RollupId
from sequencer_spec.types.transfer import Transfer

DESCRIPTION = """
    Input: that of `execution_executor`, in which `executes` is optional and a block may have `queries`.
    Output: `answers` has one element for each query, which is answered just after its block. A query is an array of a
    name and arguments. Rollups are ids, and objects are encoded. A proof file's chain ends with the block, and its
    certificate has the signer 0 with a signature of 64 zero bytes.
    - [inclusion, index]: the inclusion proof of one of the block's items, or null if there is none.
    - [outcome, id, height]: the receipt of an item that was admitted at this height and that the block has decided.
    - [list, namespace]: the list proof, or the absence proof if the list is empty.
    - [state, namespace, key]: the state proof.
    - [effects, hash]: [ethereum] the effects proof, given a transaction or its system transaction.
    Null if the block has neither.
    - [data, rollup]: the data proof.
    - [verdicts, id]: [rollup, verdict, reason, source] for each rollup of a bundle that the block has decided, by id.
    The verdict is yes or no, the reason is that of a NO or empty, and the source is embedded or certificate. The
    verdict and the source are null if the rollup had no verdict when the bundle aborted.
    - [appended]: the block's deliveries (A19). [development] Its mined items precede them (A44e).
    - [pending, id]: the `deadline`, which is the earliest height at which the item can time out, or null unless it is
    an undecided bundle that needs a verdict, the `rollups` of the item if it is an undecided bundle,
    and the external rollups for which its assumption is then `final` (A9).
    - [rollup, rollup]: whether it is `suspended` (A13) or `frozen` (A12), and `unbonded`, which is empty on a core
    network. [secured-rollups] It lists the seats without a bond (W5).
    - [heartbeat, rollup, height]: whether the next block would admit this heartbeat with enough signatures (A13).
    - [committee, epoch]: the validators hash, or null if the committee has not been elected.
    - [solvency]: for a closing block, `is_solvent` (S6), and by asset the decimal `totals` of each kind of claim.
    - [own_root, height]: the root of the executor's state at this height, or null if the height is a later one.
    - [final_root]: [validity-proofs] the root of the state tree of the executor's rollup after its last final step.
    - [assertion]: [secured-rollups] what the executor asserts at this height on the first segment
    without an assertion (W10).
    - [challenge]: [secured-rollups] the `segment` and `index` that the executor challenges, and the `result` that its
    witness proves. Null if it challenges nothing (W13).
    """


class _Block(NamedTuple):
    commitment: Commitment
    items: list[tuple[bytes, CheckedItem]]
    states: dict[RollupId, State]


def run_queries(given: Json) -> Json:
    """Execute the blocks and answer their queries."""
    chain = Chain(samples.read_genesis(given), run_code=read_results(given))
    node = _Answers(chain.state, given.get("executes", 0))
    answers = []
    for block in given["blocks"]:
        run_until(chain, block)
        node.blocks[block["height"]] = _Block(
            chain.commitment, chain.state.items, {0: chain.state.system_state, **chain.state.states}
        )
        answers += [getattr(node, f"answer_{name}")(*arguments) for name, *arguments in block.get("queries", ())]
    return {"answers": answers}


def _build_path(elements: Sequence[object], index: int) -> MerklePath:
    return MerklePath.build([encode(element) for element in elements], index)


def _prove_entries(leaves: Mapping[RollupId, Sequence[bytes]]) -> dict[RollupId, EntryProof]:
    entries = list_namespace_entries(leaves)
    return {entry.namespace: EntryProof(*entry, _build_path(entries, index)) for index, entry in enumerate(entries)}


class _Answers:
    """Answers queries about the latest block. `DESCRIPTION` defines the result of each method `answer_<name>`."""

    def __init__(self, state: ChainState, executes: RollupId) -> None:
        self._state = state
        self._executes = executes
        self.blocks: dict[Height, _Block] = {}
        """The listed blocks, which must include all those in the chain of a proof."""

    def _certify(self, first: Height | None = None) -> CertifiedChain:
        last = self.blocks[self._state.height].commitment
        commitments = tuple(self.blocks[height].commitment for height in range(first or last.height, last.height + 1))
        return CertifiedChain(
            commitments, CommitmentCertificate(last.epoch, last.height, last.digest, b"\1", (bytes(64),))
        )

    def _prove_item(self, height: Height, index: int) -> InclusionProof:
        items = self.blocks[height].items
        item, checked = items[index]
        leaves = list_leaves(items)
        counts = Counter({namespace: len(leaves) for namespace, leaves in list_leaves(items[:index]).items()})

        def locate_next(namespace: RollupId) -> PositionProof:
            path = MerklePath.build(leaves[namespace], counts[namespace])
            counts[namespace] += 1
            return PositionProof(namespace, path, _prove_entries(leaves)[namespace].path)

        legs = tuple((digest, locate_next(rollup)) for rollup, digest in list_legs(checked))
        return InclusionProof(
            self._certify(height), get_item_kind(checked), compute_item_id(item, checked), locate_next(0), legs
        )

    def _prove_roots(self, namespace: RollupId) -> tuple[ExecutionEntry, MerklePath]:
        entries = list_execution_entries(self._state)
        index = [entry.namespace for entry in entries].index(namespace)
        return entries[index], _build_path(entries, index)

    def _find_decision(self, item_id: str) -> tuple[LogEntry, Decision]:
        index = [decided.item_id for decided in self._state.decided].index(from_hex(item_id))
        return self._state.decided[index], self._state.decisions[index]

    def answer_inclusion(self, index: int) -> Json:
        return to_wire(self._prove_item(self._state.height, index)) if 0 <= index < len(self._state.items) else None

    def answer_outcome(self, item_id: str, height: Height) -> Json:
        outcomes = list_outcomes(self._state)
        index = [outcome.bundle_id for outcome in outcomes].index(from_hex(item_id))
        entry, _ = self._find_decision(item_id)
        inclusion = self._prove_item(height, entry.index)
        receipt = Receipt(
            chain=inclusion.chain,
            decided_after=self._state.height - height,
            kind=inclusion.kind,
            outcome=outcomes[index],
            outcome_path=_build_path(outcomes, index),
            envelope=inclusion.envelope,
            legs=inclusion.legs,
        )
        return to_wire(receipt)

    def answer_list(self, namespace: RollupId) -> Json:
        leaves = list_leaves(self._state.items)
        entries = _prove_entries(leaves)
        if namespace in entries:
            return to_wire(ListProof(self._certify(), namespace, tuple(leaves[namespace]), entries[namespace].path))
        before = next((entries[key] for key in reversed(entries) if key < namespace), None)
        after = next((entries[key] for key in entries if key > namespace), None)
        return to_wire(AbsenceProof(self._certify(), before, after))

    def answer_state(self, namespace: RollupId, key: str) -> Json:
        entry, path = self._prove_roots(namespace)
        versions = (block.states[namespace] for block in reversed(self.blocks.values()))
        state = next(version for version in versions if compute_state_root(version) == entry.state_root)
        proof = KeyProof(
            namespace=namespace,
            key=key,
            value=state.get(key),
            tree=TreeProof.build(state, key),
            resolved_height=entry.resolved_height,
            receipt_root=entry.receipt_root,
            entry_path=path,
        )
        return to_wire(StateProof(self._certify(), proof))

    def answer_effects(self, transaction_hash: str) -> Json:
        state = self._state
        blocks = tuple(
            CommittedEvmBlock(
                rlp.encode(block.header),
                tuple(receipt.raw for receipt in block.receipts),
                tuple(encode_receipts(block.receipts)),
            )
            for _, block in sorted(state.sealed.items())
        )
        for leg in (leg for _, item in state.items if isinstance(item, EvmBundle) for leg in item.transactions):
            calls = (
                encode_system_transaction(evm.chain_id, leg.chain_id or 0, leg.hash) for evm in state.evms.values()
            )
            if from_hex(transaction_hash) in (leg.hash, *map(keccak, calls)):
                return to_wire(EffectsProof(self._certify(), leg.hash, tuple(list_execution_entries(state)), blocks))
        return None

    def answer_data(self, rollup: RollupId) -> Json:
        bundles: list[CommittedBundle | AbortedBundle] = []
        for entry in self._state.decided:
            if (bundle := entry.bundle) is None or rollup not in bundle.rollups:
                continue
            if entry.status is Status.COMMIT:
                terms = {field.name: getattr(bundle, field.name) for field in fields(CommittedBundle)}
                terms["legs"] = tuple(leg if leg.rollup == rollup else leg.digest for leg in bundle.legs)
                bundles.append(CommittedBundle(**terms))
            else:
                indices = tuple(index for index, leg in enumerate(bundle.legs) if leg.rollup == rollup)
                bundles.append(AbortedBundle(bundle.id, indices))
        return to_wire(DataProof(*self._prove_roots(rollup), tuple(bundles)))

    def answer_verdicts(self, item_id: str) -> Json:
        entry, decision = self._find_decision(item_id)
        rollups = self._state.rollups
        answer: list[Json] = []
        _, item = self.blocks[entry.block.height].items[entry.index]
        for rollup in sorted({rollup for rollup, _ in list_legs(item)}):
            reason = "" if entry.status is Status.COMMIT else entry.verdicts.get(rollup)
            prefix = f"NO:{rollups.names[rollup]}:"
            if decision.reason.startswith(prefix):
                reason = decision.reason.removeprefix(prefix)
            source = "certificate" if rollup in rollups.external else "embedded"
            if reason is None:
                answer.append([rollup, None, "", None])
            else:
                answer.append([rollup, "no" if reason else "yes", reason, source])
        return answer

    def answer_appended(self) -> Json:
        deliveries = [(item, checked) for item, checked in self._state.items if isinstance(checked, Transfer)]
        return [to_hex(item) for item, _ in (*list_mined_items(self._state), *deliveries)]

    def answer_pending(self, item_id: str) -> Json:
        if (entry := find_undecided(self._state, from_hex(item_id))) is None:
            return {"deadline": None, "rollups": [], "final": []}
        return {
            "deadline": self._find_earliest_timeout(entry) if entry.needs_executors else None,
            "rollups": entry.rollups if entry.bundle else [],
            "final": sorted(entry.assumption_known_since),
        }

    def _find_earliest_timeout(self, entry: LogEntry) -> int:
        """Return the height at which a bundle times out if each further block begins a tick that the bundle uses."""
        state = self._state
        blocks = max(count_ticks_left(state, entry), 1)
        while (state.tick + blocks) % state.amended_genesis.grace_ticks != 0:
            blocks += 1
        return state.height + blocks

    def answer_rollup(self, rollup: RollupId) -> Json:
        state = self._state
        accounts = state.secured[rollup].rollup.seat_accounts if rollup in state.secured else ()
        return {
            "suspended": rollup in state.suspended,
            "frozen": rollup == self._executes and rollup in state.frozen,
            "unbonded": [seat for seat, account in enumerate(accounts) if not is_bonded(state, account)],
        }

    def answer_heartbeat(self, rollup: RollupId, height: Height) -> Json:
        later = replace(self._state, block=self._state.block._replace(height=self._state.height + 1))
        return not check_attestation(later, HeartbeatAttestation(rollup, height))

    def answer_committee(self, epoch: int) -> Json:
        committee = self._state.epochs.committees.get(epoch)
        return None if committee is None else to_hex(committee.digest)

    def answer_solvency(self) -> Json:
        assert self._state.claims is not None
        totals = {
            asset: [str(sum(claim.amount for claim in claims if claim.kind is kind)) for kind in ClaimKind]
            for asset, claims in self._state.claims.claims.items()
        }
        return {"is_solvent": self._state.claims.is_solvent, "totals": totals}

    def answer_own_root(self, height: Height) -> Json:
        return to_hex(compute_state_root(self.blocks[height].states[self._executes])) if height in self.blocks else None

    def answer_final_root(self) -> Json:
        later = self._state.executed[self._executes][self._state.proven[self._executes].proven_steps :]
        return to_hex(compute_state_root(later[0].before if later else self._state.states[self._executes]))

    def answer_assertion(self) -> Json:
        segment = len(self._state.secured[self._executes].assertions)
        return to_wire(make_true_assertion(self._state, self._executes, segment))

    def answer_challenge(self) -> Json:
        secured = self._state.secured[self._executes]
        for segment, admitted in enumerate(secured.assertions[secured.final :], secured.final):
            truth = make_true_assertion(self._state, self._executes, segment)
            if truth.start_root != admitted.assertion.start_root:
                break  # A false root is final, and the executor has no state for it.
            for index, result in enumerate(truth.results):
                if result != admitted.assertion.results[index]:
                    return {"segment": segment, "index": index, "result": to_wire(result)}
        return None

"""The handler `block_queries`, which asks the execution engine for what it derives from executed blocks."""

from collections.abc import Callable

from sequencer.api.encoding import to_hex
from sequencer.execution import proofs
from sequencer.execution.engine.secured_queries import find_final_state, lacks_bond, make_security_context
from sequencer.execution.engine.state_proofs import prove_state
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import LocalError, UnknownEpochError
from sequencer.protocol.items.attestation import HeartbeatAttestation
from sequencer.protocol.primitives import RollupId
from sequencer.testing.conformance.handlers.execution.blocks import CaseChain, run_until
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.secured_rollups import StepVM, replay_step


def _run_queries(given: Json) -> Json:
    chain = CaseChain(given)
    answers = []
    for block in given["blocks"]:
        run_until(chain, block)
        node = _Answers(chain, given.get("executes", 0))
        answers += [getattr(node, f"answer_{name}")(*arguments) for name, *arguments in block.get("queries", ())]
    return {"answers": answers}


class _Answers:
    """Answers a case's queries, such as those for proofs, about the block that was executed last."""

    def __init__(self, chain: CaseChain, executes: RollupId) -> None:
        self._chain = chain
        self._engine = chain.engine
        self._executes = executes
        self._block = chain.blocks[chain.engine.state.height]
        last = chain.engine.state.commitment
        self._certificate = CommitmentCertificate(last.epoch, last.height, last.digest, b"\1", (bytes(64),))

    def _prove(self, build: Callable[..., bytes], subject: int | bytes) -> Json:
        try:
            return to_hex(build(self._block, (), self._certificate, subject))
        except LocalError:
            return None

    def answer_inclusion(self, index: int) -> Json:
        return self._prove(proofs.build_inclusion_proof, index)

    def answer_list(self, namespace: RollupId) -> Json:
        return self._prove(proofs.build_list_proof, namespace)

    def answer_effects(self, transaction_hash: str) -> Json:
        return self._prove(proofs.build_effects_proof, from_hex(transaction_hash))

    def answer_outcome(self, item_id: str, height: int) -> Json:
        ordered, *later = (block for key, block in self._chain.blocks.items() if key >= height)
        commitments = [block.commitment for block in later]
        decided = later[-1] if later else None
        return to_hex(proofs.build_receipt(ordered, commitments, self._certificate, from_hex(item_id), decided))

    def answer_state(self, namespace: RollupId, key: str) -> Json:
        proof = prove_state(self._engine.state, self._engine.state.height, namespace, key)
        return to_hex(proofs.build_state_proof_file(proof, [self._block.commitment], self._certificate))

    def answer_data(self, rollup: RollupId) -> Json:
        items = {key: bundle.item_bytes for key, bundle in self._chain.bundles.items()}
        return to_hex(encode(proofs.build_data_proof(self._block, rollup, items)))

    def answer_verdicts(self, item_id: str) -> Json:
        (decision,) = (decision for decision in self._block.decisions if decision.item_id == from_hex(item_id))
        return [
            [rollup, None if verdict is None else verdict.name.lower(), reason, source and source.value]
            for rollup, verdict, reason, source in decision.verdicts
        ]

    def answer_appended(self) -> Json:
        return [to_hex(item) for item in self._block.appended]

    def answer_pending(self, item_id: str) -> Json:
        engine = self._engine
        digest = from_hex(item_id)
        rollups = list(self._chain.names)
        return {
            "deadline": engine.state.get_deadline(digest),
            "rollups": [rollup for rollup in rollups if engine.state.items.is_waiting_on(digest, rollup)],
            "final": [rollup for rollup in rollups if engine.state.items.is_assumption_final(digest, rollup)],
        }

    def answer_rollup(self, rollup: RollupId) -> Json:
        engine = self._engine
        seats = range(len(self._engine.state.amended_genesis.get_rollup(rollup).executors))
        unbonded = [seat for seat in seats if lacks_bond(engine.state, rollup, seat)]
        return {
            "suspended": engine.state.system.is_suspended(rollup),
            "frozen": engine.state.is_frozen(rollup),
            "unbonded": unbonded,
        }

    def answer_heartbeat(self, rollup: RollupId, height: int) -> Json:
        return self._engine.predictor.check_certificate(HeartbeatAttestation(rollup, height)) is None

    def answer_committee(self, epoch: int) -> Json:
        try:
            return to_hex(self._engine.state.committees.get_committee(epoch).digest)
        except UnknownEpochError:
            return None

    def answer_solvency(self) -> Json:
        assert self._engine.claims is not None
        totals = {asset.asset: [str(total) for total in asset.subtotals] for asset in self._engine.claims.assets}
        return {"is_solvent": not self._engine.insolvency, "totals": totals}

    def answer_own_root(self, height: int) -> Json:
        if (state := self._engine.state.history.find_state(self._executes, height)) is None:
            return None
        return to_hex(state.root)

    def answer_final_root(self) -> Json:
        if (state := find_final_state(self._engine.state, self._executes)) is None:
            return None
        return to_hex(state.root)

    def answer_assertion(self) -> Json:
        context = make_security_context(self._engine.state, self._executes)
        log = self._engine.state.audits.get_step_log(self._executes)
        count = len(context.get_segment(segment := context.progress.asserted).steps)
        return to_hex(encode(log.make_assertion(self._executes, self._engine.state.height, segment, count)))

    def answer_challenge(self) -> Json:
        log = self._engine.state.audits.get_step_log(self._executes)
        vm = self._engine.state.create_vms()[self._executes]
        if log.fraud is None:
            return None
        assert isinstance(vm, StepVM)
        challenge = log.make_challenge(vm, self._engine.state.latest.get_state(self._executes))
        result = run_to_end(replay_step(vm, log.fraud.get_root(challenge.index), challenge.witness, challenge.step))
        return {"segment": log.fraud.segment, "index": challenge.index, "result": to_hex(encode(result))}


HANDLERS = {"block_queries": _run_queries}

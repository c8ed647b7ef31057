"""Add secured rollups to the interpreter (security.md).

The interpreter does what validators do, which needs no state of a secured rollup. Like an executor, it also runs every
step, but no decision depends on that. It replays a challenged step only on a rollup whose VM has operations, because
the keys that an EVM step reads are those of a particular engine (W9).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from sequencer_spec.claims import ETHER
from sequencer_spec.encoding import DecodeError, InvalidError, convert, decode
from sequencer_spec.execution.claims import GWEI
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.ethereum import EthereumInterpreter
from sequencer_spec.execution.fees import count_bytes, count_work
from sequencer_spec.execution.legs import LegsResult, find_writes, get_inputs, select_outputs
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.security import steps
from sequencer_spec.execution.security.rollup import SecuredRollup, compute_chain
from sequencer_spec.execution.security.uploads import Uploads
from sequencer_spec.execution.security.validity import PAYMENT_GAS, ValidityRollup
from sequencer_spec.execution.security.witness import PartialTree
from sequencer_spec.execution.staking import Stake
from sequencer_spec.execution.vm import BALANCE_VMS, State
from sequencer_spec.state_tree import compute_state_root
from sequencer_spec.types.attestation import Assertion, ExecutorCertificate, Verdict, VerdictAttestation
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.cross_rollup import CrossRollupMessage
from sequencer_spec.types.genesis import Genesis, Security
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Address, Digest, RollupId
from sequencer_spec.types.steps import Applied, Step, StepResult, Void
from sequencer_spec.types.uploads import Challenge, UploadContent, ValidityProof
from sequencer_spec.validity import simulate_proof

GAS_PER_WORK = 32_000
MAX_EXCLUSIVE_MS = 60_000
MAX_FINALIZED_PER_BLOCK = 4


class ExecutedStep(NamedTuple):
    """A step, the true state before it and its true result."""

    step: Step
    before: State
    result: StepResult


class SecuredInterpreter(EthereumInterpreter):
    """The interpreter of a network with any kind of rollup and any security setting."""

    def __init__(self, genesis: Genesis) -> None:
        super().__init__(genesis)
        rollups = [each for each in genesis.rollups if each.is_secured]
        self.secured = {each.id: SecuredRollup(each, compute_state_root(self.base[each.id])) for each in rollups}
        self.proven = {
            each.id: ValidityRollup(each, genesis.chain_id) for each in rollups if each.security is Security.VALIDITY
        }
        """The validity rollups among them."""
        self.secured |= self.proven
        self.uploads = Uploads(self.accounts, self.parameters.upload_deposit)
        self.signers: dict[Digest, int] = {}
        """The seats that certified each YES on an undecided bundle, by the digest of the attestation (W5)."""
        self.executed: dict[RollupId, list[ExecutedStep]] = {rollup: [] for rollup in self.secured}
        """What only the executors know."""

    @property
    def system_state(self) -> State:
        state = self.uploads.entries | {f"signers/{digest.hex()}": bits for digest, bits in self.signers.items()}
        for secured in self.secured.values():
            state |= secured.entries
        return super().system_state | {key: value for key, value in state.items() if value}

    # Admission

    def _link(self, entry: LogEntry) -> None:
        """W2."""
        entry.access |= dict.fromkeys(self.secured.keys() & entry.access)
        super()._link(entry)

    def _count_gas(self, bundle: Bundle) -> dict[RollupId, int]:
        """W4."""
        gas = super()._count_gas(bundle)
        for rollup in self.secured.keys() & bundle.rollups:
            if rollup in self.proven:
                execution = PAYMENT_GAS
            elif declared := gas.get(rollup):
                execution = declared + min(160_000, 5 * max(0, declared - 21_000))
            else:
                execution = GAS_PER_WORK * count_work(bundle)
            gas[rollup] = execution + GAS_PER_WORK * (count_bytes(bundle) // 1_024)
        return gas

    def _check_payer(self, entry: LogEntry, bundle: Bundle) -> str:
        """W6."""
        is_full = any(
            self.secured[each].refuses(not bundle.decide_within) for each in self.secured.keys() & bundle.rollups
        )
        return super()._check_payer(entry, bundle) or ("PENDING_FULL" if is_full and not entry.is_forced else "")

    def _takes_deposit(self, message: CrossRollupMessage) -> bool:
        """W14."""
        if message.destination in self.secured and message.destination in self.external_evms:
            return not any(message.to[:12])
        return super()._takes_deposit(message)

    # Certificates and bonds

    def _check_certificate(self, certificate: ExecutorCertificate) -> str:
        """W5, W10."""
        attestation, secured = certificate.attestation, self.secured.get(certificate.attestation.rollup)
        if isinstance(attestation, Assertion):
            rejection = self._check_assertion(attestation)
        else:
            rejection = super()._check_certificate(certificate)
        return rejection or ("" if secured is None or self._has_threshold(secured, certificate.signers) else "UNBONDED")

    def _check_assertion(self, assertion: Assertion) -> str:
        secured = self.secured.get(assertion.rollup)
        return secured.check_assertion(assertion, self.messages.in_flight[assertion.rollup]) if secured else "STALE"

    def _is_bonded(self, account: Address) -> bool:
        return self.staking.stakes.get(account, Stake()).bonded >= self.parameters.executor_bond

    def _has_threshold(self, secured: SecuredRollup, seats: Iterable[int]) -> bool:
        rollup = secured.rollup
        return sum(self._is_bonded(rollup.seat_accounts[seat]) for seat in seats) >= rollup.executor_threshold

    def _apply_certificate(self, certificate: ExecutorCertificate) -> None:
        """W5, W10."""
        attestation, secured = certificate.attestation, self.secured.get(certificate.attestation.rollup)
        if secured is not None:
            accounts = [secured.rollup.seat_accounts[seat] for seat in certificate.signers]
            if isinstance(attestation, Assertion):
                secured.admit_assertion(attestation, accounts, self._block)
                return
            if isinstance(attestation, VerdictAttestation) and attestation.verdict is Verdict.YES:
                self.signers[attestation.digest] = sum(1 << seat for seat in certificate.signers)
                secured.make_liable(accounts, self.height)
        super()._apply_certificate(certificate)

    def _slash(self, accounts: Iterable[Address], rule: str, accuser: Address | None) -> None:
        """W5."""
        for account in accounts:
            if not self.staking.stakes[account].is_slashed:
                offence = account, rule, self.staking.epoch, self.height
                self.accounts.burned += self.staking.take_stake(*offence, accuser, self.fee_balances)

    def _release_stakes(self) -> None:
        """W5."""
        self.staking.liable = {account for each in self.secured.values() for account in each.list_liable(self.height)}
        super()._release_stakes()

    # Steps

    def _decide(self, entry: LogEntry, status: Status, reason: str, fee: int = 0) -> None:
        """Apply the part of an upload (W8), and make a committed item a step (W2)."""
        if status is Status.COMMIT and entry.bundle is not None and entry.bundle.is_upload:
            reason = self._apply_part(entry.bundle)
            status = Status.ABORT if reason else status
        super()._decide(entry, status, reason, fee)
        signers = {key: self.signers.pop(verdict.digest, 0) for key, verdict in entry.certificates.items()}
        for rollup in self.secured.keys() & entry.access if status is Status.COMMIT else ():
            bits = signers.get((rollup, entry.compute_assumption(rollup)), 0)
            if rollup in self.proven:
                self.proven[rollup].add_payment(_make_step(entry, rollup), self.rollups)
            self.secured[rollup].add_step(_make_step(entry, rollup), bits, self._block)

    def run(self, entry: LogEntry, rollup: RollupId) -> LegsResult:
        """Give the verdict NO exactly if the step would be void (W9)."""
        if rollup not in self.secured:
            return super().run(entry, rollup)
        before = self.get_state(rollup, entry)
        run = self.run_step(rollup, before, _make_step(entry, rollup))
        return LegsResult(before, rejection=run.reason, is_complete=not run.reason, writes=run.writes)

    def _run_certified(self, entry: LogEntry, rollup: RollupId) -> State:
        return {} if rollup in self.secured else super()._run_certified(entry, rollup)

    def _resolve(self, entry: LogEntry) -> None:
        """Run the item's steps. A void one has no writes, and freezes nothing (W2)."""
        super()._resolve(entry)
        assert entry.writes is not None
        for rollup in self.secured.keys() & entry.access:
            step, before = _make_step(entry, rollup), self.get_state(rollup, entry)
            result, _, entry.writes[rollup] = self.run_step(rollup, before, step)
            self.executed[rollup].append(ExecutedStep(step, before, result))

    def run_step(self, rollup: RollupId, state: State, step: Step) -> steps.StepRun:
        """Run a step on a whole state (W9, W14)."""
        if rollup not in self.external_evms:
            return steps.run_step(PartialTree.from_state(state), step, rollup, self.rollups, rollup in self.proven)
        chain, exports = self.load_external_evm(rollup, state), list[CrossRollupMessage]()
        if step.message is not None:
            chain.credit(step.message.to[12:], step.message.amount * GWEI)
            chain.included, chain.has_deposits = [], True
            chain.seal(chain.head.timestamp)
        elif step.bundle is not None:
            receipts = self.run_external_evm(step.bundle, rollup, chain, step.time_ms) or "INVALID_TRANSACTION"
            if isinstance(receipts, str):
                return steps.make_void(step, rollup, receipts)
            for index, receipt in zip(steps.list_legs(step, rollup), receipts, strict=True):
                try:
                    exports += steps.list_logged_exports(step.bundle, index, receipt.logs) if self.genesis.l1 else ()
                except InvalidError:
                    return steps.make_void(step, rollup, "VM_ERROR")
                if len(exports) > 1:
                    return steps.make_void(step, rollup, f"TOO_MANY_EXPORTS@legs[{index}]")
        writes = find_writes(state, chain.state)
        return steps.make_applied(step, rollup, compute_state_root(chain.state), exports, writes)

    def make_true_assertion(self, rollup: RollupId, segment: int) -> Assertion:
        """Return what a correct executor asserts on a closed segment (W10)."""
        executed = self.list_executed(rollup, segment)
        results = tuple(each.result for each in executed)
        return Assertion(rollup, self.height, segment, compute_state_root(executed[0].before), results)

    def list_executed(self, rollup: RollupId, segment: int) -> list[ExecutedStep]:
        """Return the steps of a segment."""
        found = self.secured[rollup].segments[segment]
        return self.executed[rollup][found.first_step :][: len(found.signers)]

    # Uploads and challenges

    def _apply_part(self, bundle: Bundle) -> str:
        """Return why the bundle of a part aborts, if it does (W8, W10)."""
        account, leg = bundle.payer, bundle.legs[0]
        size, offset = convert(leg.operations[0].arguments, tuple[int, int])
        reason = self.uploads.add_part(account, size, offset, leg.entries[0], self.height)
        if reason or not self.uploads.open[account].is_complete:
            return reason
        try:
            content: UploadContent = decode(self.uploads.open[account].data, UploadContent)
        except DecodeError:
            self.uploads.settle(account, is_refunded=False)
            return "UPLOAD_MALFORMED"
        if isinstance(content, ValidityProof):
            if self._is_current(content):
                self.uploads.enqueue(account, 0)
                return ""
            self.uploads.settle(account, is_refunded=True)
            return "UPLOAD_STALE"
        assertion, secured = content.assertion, self.secured.get(content.assertion.rollup)
        if secured is not None and isinstance(content, Challenge) and secured.find_target(assertion):
            self.uploads.enqueue(account, assertion.rollup)
            secured.queued_challenges += 1
            return ""
        self.uploads.settle(account, is_refunded=True)
        if secured is None or isinstance(content, Challenge) or self._check_assertion(assertion):
            return "UPLOAD_STALE"
        age_ms = self._block.time_ms - secured.segments[assertion.segment].opened.time_ms
        is_overdue = age_ms >= min(self.parameters.challenge_ms, MAX_EXCLUSIVE_MS)
        has_executors = self._has_threshold(secured, range(len(secured.rollup.executors)))
        keys = [each.public_key for each in self.genesis.get_rollup(assertion.rollup).executors]
        liable = secured.rollup.seat_accounts[keys.index(account)] if account in keys else account
        if not self._is_bonded(liable) or (has_executors and not is_overdue):
            return "UPLOAD_NOT_ALLOWED"
        secured.admit_assertion(assertion, [liable], self._block)
        return ""

    def _verify_upload(self, account: Address) -> None:
        """W8, Z6."""
        content: Challenge | ValidityProof = decode(self.uploads.open[account].data, UploadContent)
        if isinstance(content, Challenge):
            self._verify_challenge(account, content)
        else:
            self.uploads.settle(account, is_refunded=not self._is_current(content) or self._verify_proof(content))

    def _is_current(self, proof: ValidityProof) -> bool:
        return all(each.rollup in self.proven and self.proven[each.rollup].is_current(each) for each in proof.rollups)

    def _verify_proof(self, proof: ValidityProof) -> bool:
        """Return whether a current proof is valid, and if so finalize its segments (Z6)."""
        parts = []
        for each in proof.rollups:
            if (last := self.proven[each.rollup].compute_last_state(each)) is None:
                return False
            parts.append((self.proven[each.rollup], each, last))
        if proof.proof != simulate_proof([rollup.compute_transition(each, last) for rollup, each, last in parts]):
            return False
        for rollup, each, last in parts:
            rollup.accept(each, last, self._block)
            while rollup.final < each.end_segment:
                self._finalize(rollup)
        return True

    def _verify_challenge(self, account: Address, challenge: Challenge) -> None:
        """W12."""
        assertion, digests, index = challenge.assertion, challenge.step_digests, challenge.index
        secured = self.secured[assertion.rollup]
        secured.queued_challenges -= 1
        if (target := secured.find_target(assertion)) is None:
            self.uploads.settle(account, is_refunded=True)
            return
        is_fraud = False
        is_segment = compute_chain(digests) == secured.segments[assertion.segment].chain
        if is_segment and digests[index : index + 1] == (challenge.step.digest,):
            result = self.replay_step(assertion.rollup, assertion.get_root(index), challenge.witness, challenge.step)
            is_fraud = result not in (None, assertion.results[index])
        if is_fraud:
            self._slash(target.accounts, "W12", account)
            secured.drop_assertions(assertion.segment)
        self.uploads.settle(account, is_refunded=is_fraud)

    def replay_step(self, rollup: RollupId, root: Digest, witness: Sequence[bytes], step: Step) -> StepResult | None:
        """Return the result of a challenged step, or None if the witness is invalid (W9)."""
        if rollup in self.external_evms:
            raise NotImplementedError("the step needs an EVM interpreter")
        return steps.replay_step(root, witness, step, rollup, self.rollups)

    # Finality

    def end_block(self) -> None:
        """W8."""
        self._expire()
        self.uploads.expire(self.height)
        if self.uploads.completed.values:
            self._verify_upload(self.uploads.completed.pop())
        for secured in self.secured.values():
            for _ in range(MAX_FINALIZED_PER_BLOCK):
                if secured.is_due(self._block, self.parameters):
                    self._finalize(secured)
            secured.close_if_due(self._block)
        super().end_block()

    def _finalize(self, secured: SecuredRollup) -> None:
        """W7."""
        for result, signers in secured.finalize():
            match result:
                case Void():
                    self._slash(signers, "W7", None)
                case Applied(export=CrossRollupMessage() as export):
                    self._release(secured.rollup.id, export)

    def _release(self, source: RollupId, export: CrossRollupMessage) -> None:
        """Move an export out of its rollup's reserve, or drop it (W7)."""
        if export.source != source or export.amount > self.reserves.held[source, export.asset]:
            return
        is_new = export.id not in self.messages.exports and export.id not in self.messages.delivered
        if self.rollups.vms.get(export.destination) in BALANCE_VMS and is_new:
            self.messages.exports[export.id] = export
            self.messages.in_flight[source] += 1
            self.reserves.depart(export)
        is_withdrawal = export.destination == steps.L1_DESTINATION and export.asset == ETHER and any(export.to[12:])
        if is_withdrawal and self.genesis.l1 is not None:
            self.reserves.held[source, ETHER] -= export.amount
            self.quotas.sizes[SYSTEM] += self.inbox.withdraw(export.to[12:], export.amount)


def _make_step(entry: LogEntry, rollup: RollupId) -> Step:
    """W2."""
    if entry.bundle is None:
        return Step(None, entry.message)
    inputs = select_outputs(get_inputs(entry.bundle, rollup), entry.exports)
    return Step(entry.bundle, None, entry.block.height, entry.block.time_ms, inputs)

"""Check that the stakes elect the committees, that jailing keeps its limits, and who is slashed (I20, I24, K5)."""

from collections import Counter
from collections.abc import Collection, Iterator
from itertools import pairwise

from sequencer.execution.extensions.staking.election import MIN_COMMITTEE_SIZE
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.primitives import Address, Epoch
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.evidence import EvidenceChecker
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer_spec.execution.staking import Stake


class StakingChecker(Observer):
    """Compares each closing block's result with the reference interpreter, which must have applied the block first."""

    def __init__(self, history: RunHistory, reference: ReferenceInterpreter, evidence: EvidenceChecker) -> None:
        self._history = history
        self._reference = reference
        self._evidence = evidence
        self._jailed: set[Address] = set()
        self._jail_counts: Counter[str] = Counter()
        self._checked_epoch = -1

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        header = block.header
        reference = self._reference
        if not header.is_closing or header.height != reference.height:
            return
        digests = {self._history.epochs[header.epoch + 1].committee.digest, block.commitment.next_validators_hash}
        if digests != {reference.epochs.committees[header.epoch + 1].digest}:
            self._history.report_shared(
                "I20", header.epoch + 1, "the committee is not the one that the stakes elect", "epoch"
            )
        members = [validator.account for validator in reference.epochs.committees[header.epoch + 2].validators]
        if not self._list_slashed().isdisjoint(members) and not self._history.is_beyond_fault_power:
            self._history.report_shared("I24", header.epoch + 2, "a slashed validator was elected", "epoch")
        if header.epoch > self._checked_epoch:
            self._checked_epoch = header.epoch
            self.check_jailing(header.epoch, members)

    def check_jailing(self, epoch: Epoch, elected: Collection[Address]) -> None:
        """Check the election at the end of `epoch` against the blocks that were finalized, and count the changes."""
        history = self._history
        services = self._reference.staking.services
        jailed = {account for account, service in services.items() if service.is_jailed}
        if not jailed.isdisjoint(elected):
            history.report_shared("K5", epoch + 2, "a jailed validator was elected", "epoch")
        new = jailed - self._jailed
        min_size = min(MIN_COMMITTEE_SIZE, history.genesis.committee.size)
        if new and len(elected) < min_size and not self._list_slashed():
            history.report_shared("K5", epoch + 2, f"jailing left only {len(elected)} validators", "epoch")
        for account in sorted(new - self._list_skipped_leaders()):
            history.report_shared(
                "K5", epoch, f"validator {account.hex()[:8]} was jailed although it missed no view", "epoch"
            )
        self._jail_counts.update(validator_jailed=len(new), validator_unjailed=len(self._jailed - jailed))
        self._jailed = jailed

    def _list_skipped_leaders(self) -> set[Address]:
        """Return the accounts that led a view which a quorum voted to nullify."""
        return {
            epoch.committee.validators[epoch.committee.get_leader(view)].account
            for epoch in self._history.epochs.values()
            for kind, view in epoch.certificates
            if kind is VoteKind.NULLIFY
        }

    def check_end(self) -> None:
        """Check that slashing has hit no correct validator (I24)."""
        history = self._history
        slashed = self._list_slashed()
        epochs = history.epochs.values()
        faulty = {epoch.node_committee.validators[index].account for epoch in epochs for index in epoch.faulty}
        for account in sorted(slashed - faulty):
            history.report_shared("I24", 0, f"the correct validator {account.hex()[:8]} was slashed")

    def list_obligations(self, accusers: Collection[int]) -> Iterator[OwedProgress]:
        """Yield the equivocators that are not slashed although one of the `accusers` has stored evidence (I24)."""
        slashed = self._list_slashed()
        for account, holders in self._evidence.equivocators.items():
            if account not in slashed and not holders.isdisjoint(accusers):
                yield OwedProgress("I24", f"the proven equivocator {account.hex()[:8]} is not slashed")

    def _list_slashed(self) -> set[Address]:
        staking = self._reference.staking
        return {account for account in staking.validators if staking.stakes.get(account, Stake()).is_slashed}

    def count_changes(self) -> Counter[str]:
        """Return how often validators joined, left, changed keys or hosts, and were slashed, jailed or unjailed."""
        counts = Counter(validator_slashed=len(self._list_slashed())) + self._jail_counts
        epochs = self._history.epochs.values()
        for old, new in pairwise(
            {validator.account: validator for validator in epoch.committee.validators} for epoch in epochs
        ):
            counts.update(validator_joined=len(new.keys() - old.keys()), validator_left=len(old.keys() - new.keys()))
            for account in old.keys() & new.keys():
                if old[account].public_key != new[account].public_key:
                    counts["keys_rotated" if old[account].id == new[account].id else "hosts_replaced"] += 1
        return counts

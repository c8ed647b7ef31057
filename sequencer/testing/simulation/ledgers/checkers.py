"""Check that each executor's ledger has the effects of exactly the bundles that the log has committed (I16, A58).

The expected balances follow from the reference interpreter's decisions and a separate model of the ledger, so they
depend neither on the division into blocks nor on what executors tell their clients.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.ledger import INITIAL_BALANCE, PAYMENT_GAS
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.executors.ledger import SimulatedLedger
from sequencer.testing.simulation.executors.node import Executor, is_honest_executor
from sequencer.testing.simulation.ledgers.allocation import LEDGER_ROLLUPS
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import Status


@dataclass(slots=True)
class _Expected:
    committed: list[Digest] = field(default_factory=list)
    balances: list[dict[str, int]] = field(default_factory=lambda: [{}])
    """The balances of the accounts that were used, after each number of committed bundles."""
    false_yes: Digest | None = None
    """The first committed bundle that fails."""


def _run_bundle(bundle: Bundle, rollup: RollupId, balances: dict[str, int]) -> list[str]:
    """Apply a bundle's valid payments on a rollup to `balances`, and return the reasons for which the others fail."""
    reasons = []
    for index, leg in enumerate(bundle.legs):
        if leg.rollup != rollup:
            continue
        binding = [] if bundle.no_verdict else [f"sequencer:{leg.signer.hex()}"]
        gas = 0
        for transaction in leg.entries:
            if not transaction.isascii():
                reasons.append(f"MALFORMED@legs[{index}]")
                continue
            sender, recipient, amount, *memos = transaction.decode().split()
            if memos != binding:
                reasons.append(f"BAD_BINDING@legs[{index}]")
                continue
            gas += PAYMENT_GAS
            if gas > leg.client_gas:
                reasons.append(f"OUT_OF_GAS@legs[{index}]")
            elif balances.get(sender, INITIAL_BALANCE) < int(amount):
                reasons.append(f"REVERT@legs[{index}]")
            else:
                balances[sender] = balances.get(sender, INITIAL_BALANCE) - int(amount)
                balances[recipient] = balances.get(recipient, INITIAL_BALANCE) + int(amount)
    return reasons


class LedgerChecker(Observer):
    """Checks the verdicts and the ledgers after each height. It must observe a block after the interpreter has."""

    def __init__(self, history: RunHistory, reference: ReferenceInterpreter, executors: Sequence[Executor]) -> None:
        self._history = history
        self._reference = reference
        self._ledgers = {
            node: node.client
            for node in executors
            if is_honest_executor(node) and isinstance(node.client, SimulatedLedger)
        }
        forgers = Counter(node.identity.rollup for node in executors if node.forges)
        seats = history.genesis.item_rules.executor_sets
        self._compromised = {rollup for rollup in LEDGER_ROLLUPS if forgers[rollup] >= seats[rollup].threshold}
        self._expected = {rollup: _Expected() for rollup in LEDGER_ROLLUPS}
        self._height = 0
        self._counts: Counter[str] = Counter()

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if self._reference.height == self._height:
            return
        self._height = self._reference.height
        for entry in self._reference.decided:
            for rollup in entry.rollups:
                if entry.bundle is not None and rollup in self._expected:
                    self._record(entry, entry.bundle, rollup)
        self.check_ledgers()

    def _record(self, entry: LogEntry, bundle: Bundle, rollup: RollupId) -> None:
        expected = self._expected[rollup]
        balances = expected.balances[-1].copy()
        reasons = _run_bundle(bundle, rollup, balances)
        reason = reasons[0] if reasons and not bundle.no_verdict else ""
        verdict = entry.verdicts.get(rollup)
        if verdict not in (None, reason) and rollup not in self._compromised:
            detail = f"bundle {bundle.id.hex()[:8]} got {verdict or 'YES'} instead of {reason or 'YES'}"
            self._history.report_shared("A58", self._height, f"on rollup {rollup}, {detail}")
        if entry.status is not Status.COMMIT:
            cause = reason.partition("@")[0].lower() if verdict and reason else "for_another_reason"
            self._counts[f"client_aborted_{cause}"] += 1
            return
        expected.committed.append(bundle.id)
        expected.balances.append(balances)
        if reason and expected.false_yes is None:
            expected.false_yes = bundle.id
        self._counts["client_committed_plain" if bundle.no_verdict else "client_committed_atomic"] += 1
        self._counts["client_committed_encrypted"] += entry.is_decrypted
        self._counts["client_committed_with_ethereum"] += any(leg.gas for leg in bundle.legs)

    def check_ledgers(self) -> None:
        """Compare each honest executor's ledger with the committed bundles that it has reached.

        I16 does not cover an executor that has downloaded its state from a dishonest majority.
        """
        for node, client in self._ledgers.items():
            # An executor that follows a Byzantine validator can be ahead of the interpreter.
            if node.replica is None or node.replica.engine.state.height > self._height:
                continue
            if node.has_state_from_forgers:
                continue
            if problem := self._find_problem(client, self._expected[node.identity.rollup]):
                self._history.report("I16", self._height, node.index, f"its execution client {problem}")

    def _find_problem(self, client: SimulatedLedger, expected: _Expected) -> str | None:
        bundle_ids = client.list_bundle_ids()
        if bundle_ids != expected.committed[: len(bundle_ids)]:
            return "has other bundles than the log has committed"
        if expected.false_yes in bundle_ids:
            self._counts["client_false_yes"] = 1
            return None if client.head.failed == expected.false_yes else "has not stopped at a false YES"
        balances = expected.balances[len(bundle_ids)]
        if client.ledger.balances != balances:
            return f"has the balances {client.ledger.balances} instead of {balances}"
        return None

    def list_obligations(self, following: Sequence[Executor]) -> Iterator[OwedProgress]:
        """Yield those of the executors whose ledgers lack a committed bundle."""
        for node, client in self._ledgers.items():
            rollup = node.identity.rollup
            is_behind = len(client.list_bundle_ids()) < len(self._expected[rollup].committed)
            if is_behind and node in following and rollup not in self._compromised:
                yield OwedProgress("I16", "its execution client lacks a committed bundle", self._height, node.index)

    def count(self) -> Counter[str]:
        """Return how often each outcome and each rare path has occurred."""
        return sum((client.counts for client in self._ledgers.values()), self._counts)

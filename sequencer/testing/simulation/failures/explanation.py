"""Run a seed with a transcript, and build the report that explains its first violation."""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from sequencer.api.errors import explain_abort
from sequencer.protocol.items.attestation import ExecutorCertificate
from sequencer.protocol.items.certificate_checks import decode_certificate_item
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.leaves import get_envelope_kind
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAME, Digest, Epoch, RollupId, View
from sequencer.protocol.results.block_layout import list_block_items
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.divergence import (
    format_values,
)
from sequencer.testing.reports.model import (
    MAX_VALUES,
    BundleHistory,
    Finding,
    NodeHistory,
    Report,
    Span,
    Value,
)
from sequencer.testing.simulation.checkers.execution.log import list_deliveries
from sequencer.testing.simulation.checkers.history import RuleViolation
from sequencer.testing.simulation.executors.node import Executor
from sequencer.testing.simulation.failures.attribution import find_suspect, index_items
from sequencer.testing.simulation.failures.transcript import Transcript
from sequencer.testing.simulation.faults.finalization_gap import CATCH_UP_US, GAP_US
from sequencer.testing.simulation.faults.plan import CATALOGUE
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import deferred_gc, run_simulation
from sequencer.testing.simulation.runtime.scheduler import SECOND
from sequencer.testing.simulation.simulator import SeedResult, Simulation

MAX_FINDINGS = 20
_PACKAGED = Path(__file__).with_name("coverage.md")
_RULE_INDEX = _PACKAGED if _PACKAGED.exists() else Path(__file__).parents[4] / "specs" / "coverage.md"


def explain_seed(seed: int, options: SimulationOptions) -> tuple[SeedResult, Report]:
    """Run a seed, and return its result and its report."""
    with deferred_gc():
        simulation = Simulation(seed, options)
        transcript = Transcript(simulation)
        result = run_simulation(simulation)
        return result, _Explanation(simulation, transcript).make_report()


@cache
def read_rule_titles() -> dict[str, str]:
    """Return a name such as `I1 ("Agreement", specs/core/invariants.md)` for each rule of the specification."""
    rows = re.findall(r"^\| (\w+) \| \[(.+?)\]\(([^#)]+)", _RULE_INDEX.read_text(encoding="utf-8"), re.MULTILINE)
    return {rule: f'{rule} ("{title}", specs/{page})' for rule, title, page in rows}


class _Explanation:
    def __init__(self, simulation: Simulation, transcript: Transcript) -> None:
        self._simulation = simulation
        self._transcript = transcript
        self._history = simulation.history
        self._differences = transcript.differences or simulation.history.differences
        deliveries = (delivery for _, _, block in transcript.blocks.values() for delivery in list_deliveries(block))
        self._items = dict(index_items((*simulation.checked.values(), *simulation.plaintexts, *deliveries)))
        self._rollups = {rollup.id: rollup.name for rollup in simulation.reference.network.rollups}
        self._nodes = [
            NodeHistory(transcript.get_name(node.index), self._describe_role(node.index)) for node in simulation.nodes
        ]
        for node in simulation.executors.nodes:
            role = f"{'faulty ' * (type(node) is not Executor)}executor of {self._name(node.identity.rollup)}"
            self._nodes.append(NodeHistory(transcript.get_name(node.index), role))

    def _name(self, rollup: RollupId) -> str:
        if rollup:
            return self._rollups.get(rollup, f"rollup {rollup}")
        return SYSTEM_NAME

    def _describe_role(self, node: int) -> str:
        if node in self._simulation.behaviours:
            return "Byzantine validator"
        if node < len(self._history.genesis.validators):
            return "validator"
        return "candidate"

    def make_report(self) -> Report:
        simulation = self._simulation
        seconds = self._transcript.seconds
        report = Report(f"The simulation of seed {simulation.seed}", seconds, self._nodes)
        for index, node in enumerate(self._nodes):
            node.heights = self._transcript.heights[index]
        self._add_faults()
        report.notes = [
            f"val{node} is Byzantine: {', '.join(behaviour)}." for node, behaviour in simulation.behaviours.items()
        ]
        committee = simulation.genesis.committee
        if (
            3 * sum(committee.validators[behaviour].power for behaviour in simulation.behaviours)
            >= committee.total_power
        ):
            report.notes.append(
                "A third or more of the voting power is Byzantine, which the protocol does not tolerate."
            )
        if violations := self._history.violations[:MAX_FINDINGS]:
            report.findings = list(dict.fromkeys(map(self._make_finding, violations)))
            for member in (*simulation.nodes, *simulation.executors.nodes):
                if member.index == violations[0].node and member.snapshots_installed:
                    report.notes.append(f"{self._nodes[member.index].name} had skipped blocks by state sync.")
            self._add_bundle(report, violations)
            self._add_messages(report, *self._find_view(violations[0]))
        return report

    def _add_faults(self) -> None:
        names = dict(enumerate(node.name for node in self._nodes))
        for fault in self._simulation.plan:
            sides = [[node for node in side if node in names] for side in (fault.nodes, fault.targets) if side]
            label = f"{fault.kind} {' | '.join(','.join(names[node] for node in side) for side in sides)}"
            if fault.crash_point is not None:
                label += f" at {fault.crash_point.value}"
            if fault.boundary_write is not None:
                label += f" of {fault.boundary_write.value}"
            action = (CATALOGUE[fault.kind].inject.__doc__ or "").partition("\n")[0]
            if "`magnitude`" in action:
                label += f": {action.replace('`magnitude`', f'{fault.magnitude:,}')}"
            if sides and fault.start_us <= self._history.now_us:
                for node in sides[0]:
                    self._nodes[node].faults.append(Span(fault.start_us / SECOND, fault.end_us / SECOND, label))
        if (gap := self._simulation.gap) is not None and gap.start_us <= self._history.now_us:
            label = f"isolation {names[gap.victim]}, and all finalize votes are lost for {GAP_US // SECOND} s"
            span = Span(gap.start_us / SECOND, (gap.start_us + GAP_US + CATCH_UP_US) / SECOND, label)
            self._nodes[gap.victim].faults.append(span)

    def _make_finding(self, violation: RuleViolation) -> Finding:
        if violation.node >= 0:
            place = f"on {self._nodes[violation.node].name}"
            if violation.node >= len(self._simulation.nodes):
                place += f" ({self._nodes[violation.node].role})"
        elif violation.unit == "height" and violation.number in self._transcript.blocks:
            place = f"on the common chain, first executed by val{self._transcript.blocks[violation.number][1]},"
        else:
            place = "on the network as a whole"
        if violation.unit and violation.number:
            place += f" {'in' if violation.unit in ('view', 'epoch') else 'at'} {violation.unit} {violation.number}"
        title = read_rule_titles().get(violation.rule)
        rule = f"Rule {title}" if title else "The run"
        return Finding(rule, f"{place}, after {violation.time_ms / 1_000:.3f} s", _shorten(violation.detail))

    def _find_view(self, violation: RuleViolation) -> tuple[Epoch, View]:
        """Return the view that a violation names, or that of its block, or else the last one with a correct vote."""
        if violation.unit == "view" and violation.number:
            return violation.epoch, violation.number
        if (
            violation.unit == "height"
            and violation.rule != "I12"
            and (block := self._history.log.get(violation.number))
        ):
            return block.header.epoch, block.header.view
        faulty = set(map(self._transcript.get_name, self._history.faulty))
        correct = (message for message in self._transcript.messages if message.sender not in faulty)
        return max(((message.epoch or 0, message.view or 0) for message in correct), default=(0, 0))

    def _add_messages(self, report: Report, epoch: Epoch, view: View) -> None:
        report.view = f"view {view} of epoch {epoch}"
        report.messages = self._transcript.messages.list_for_diagram(epoch, view)

    def _add_bundle(self, report: Report, violations: list[RuleViolation]) -> None:
        """Describe an item that a violation names. One with wrong writes comes first, since it can cause the others."""
        transcript = self._transcript
        users = self._simulation.users
        report.values = [
            Value(f"After block {height}, {key} on {self._name(rollup)}", *format_values(expected, actual))
            for height, rollup, key, expected, actual in self._differences[:MAX_VALUES]
        ]
        ordered = (result.item_id for _, _, block in transcript.blocks.values() for result in block.results)
        known = {
            item_id.hex()[:8]: item_id
            for item_id in (*users.bundles, *transcript.submissions, *ordered)
            if any(item_id)
        }
        words = (word for violation in violations for word in re.findall(r"\b[0-9a-f]{8}\b", violation.detail))
        found = [known[word] for word in words if word in known]
        wrong_keys = {difference.key for difference in self._differences}
        blocks = (block for _, (_, _, block) in sorted(transcript.blocks.items()))
        is_explained = bool(found) and users.get_marker(found[0]) in wrong_keys
        if not is_explained and (suspect := find_suspect(self._differences, blocks, self._items)):
            item_id, (height, rollup, key, _, _) = suspect
            found.insert(0, item_id)
            report.cause = (
                f"The first wrong state that was seen is that of {self._name(rollup)} after block {height}. "
                f"The likely cause is bundle {item_id.hex()[:8]}, which uses the key {_shorten(key)}."
            )
        if found:
            report.bundles.append(BundleHistory(found[0].hex()[:8], list(self._list_steps(found[0]))))

    def _list_steps(self, item_id: Digest) -> Iterator[str]:
        transcript = self._transcript
        users = self._simulation.users
        item = self._items.get(item_id)
        if bundle := item.bundle if isinstance(item, SignedBundle) else users.bundles.get(item_id):
            legs = (f"{self._name(leg.rollup)} ({', '.join(op.name for op in leg.operations)})" for leg in bundle.legs)
            yield f"Its legs are: {'; '.join(legs)}."
        if item_id in transcript.submissions:
            seconds, node, status = transcript.submissions[item_id]
            yield f"At {seconds:.3f} s, val{node} reported it to its client as {status}."
        marker = users.get_marker(item_id)
        is_decided = False
        for height, (seconds, _, block) in sorted(transcript.blocks.items()):
            events = list(self._list_events(item_id, block))
            for difference in self._differences:
                if (difference.height, difference.key) == (height, marker):
                    verb = "wrongly ended without" if difference.actual is None else "wrongly ended with"
                    events.append(f"{verb} its writes on {self._name(difference.rollup)}")
            yield from (f"At {seconds:.3f} s, block {height} {event}." for event in events)
            is_decided |= any(decision.item_id == item_id for decision in block.decisions)
        if not is_decided:
            yield "No block had decided it when the run ended."

    def _list_events(self, item_id: Digest, block: ExecutedBlock) -> Iterator[str]:
        for result in block.results:
            if result.item_id == item_id:
                states = {
                    Status.PENDING: ", and it had to wait",
                    Status.INADMISSIBLE: f", and refused it: {result.reason}",
                }
                yield f"ordered it as item {result.index}{states.get(result.status, '')}"
            elif result.status is Status.COMMIT and (certificate := self._read_verdict(block, result.index)):
                verdict = certificate.find_verdict(item_id)
                if verdict is not None:
                    yield f"ordered the verdict {verdict.verdict.name} of the executors of {self._name(verdict.rollup)}"
        for decision in block.decisions:
            if decision.item_id == item_id:
                yield (
                    "committed it"
                    if decision.status is Status.COMMIT
                    else f"aborted it: {explain_abort(decision.reason).removesuffix('.')}"
                )

    def _read_verdict(self, block: ExecutedBlock, index: int) -> ExecutorCertificate | None:
        height = block.header.height
        is_logged = height in self._history.log and self._history.log[height].header == block.header
        if not is_logged or get_envelope_kind(block.namespaces[0].leaves[index]) != ItemKind.VERDICTS:
            return None
        return decode_certificate_item(list_block_items(block, self._history.get_items(height))[index])


def _shorten(key: str) -> str:
    """Abbreviate addresses and digests. Values start with 0x and stay whole, because any digit may differ."""
    return re.sub(r"(?<![0-9a-fx…])([0-9a-f]{8})[0-9a-f]{28,}([0-9a-f]{4})", r"\1…\2", key)

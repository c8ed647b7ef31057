"""Executors that hear of each other state what the judge's oracle states, who runs every rollup itself. # A9 A14"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest

from sequencer.interop.speculation import Speculation
from sequencer.simulation.external.case import make_config
from sequencer.simulation.external.generator import Items, LogGenerator
from sequencer.simulation.external.nodes import ExecutionNode
from sequencer.simulation.external.oracle import VerdictOracle
from sequencer.types.attestation import Verdict, VerdictAttestation
from sequencer.types.block import BlockHeader
from sequencer.types.outcome import ItemResult, Status
from sequencer.types.primitives import Digest, RollupId

CASES = 14
BLOCKS = 12


class Heard:
    """What the oracle states, as if all executors of the others' rollups had said it."""

    def __init__(self, statements: Sequence[VerdictAttestation]) -> None:
        self._statements: defaultdict[tuple[Digest, RollupId], list[VerdictAttestation]] = defaultdict(list)
        for statement in statements:
            self._statements[statement.bundle_id, statement.rollup].append(statement)

    def get_verdicts(self, bundle_id: Digest, rollup: RollupId) -> Sequence[VerdictAttestation]:
        return self._statements[bundle_id, rollup]


class Executors:
    """One node per split rollup that runs it alone, and foretells after every block."""

    def __init__(self, network: LogGenerator) -> None:
        self._network = network
        self._nodes = {rollup: ExecutionNode(network.genesis, (rollup,)) for rollup in sorted(network.config.external)}
        self._speculations = {
            rollup: Speculation(network.genesis, node.engine, rollup) for rollup, node in self._nodes.items()
        }
        self.counts: Counter[str] = Counter()
        network.listeners.append(self._on_block)

    def _on_block(self, header: BlockHeader, items: Items, results: tuple[ItemResult, ...]) -> None:
        for node in self._nodes.values():
            node.execute(header, items)
        stated = list(VerdictOracle(self._network.reference).walk())
        heard = Heard(stated)
        for rollup, speculation in self._speculations.items():
            if self._nodes[rollup].engine.is_frozen(rollup):
                continue
            foreseen = speculation.predict(heard)
            own = [statement for statement in stated if statement.rollup == rollup and self._is_due(statement, stated)]
            assert foreseen == own, f"height {header.height}, rollup {rollup}"
            self.counts[f"statements of {len(self._speculations)}"] += len(foreseen)
            self.counts["values"] += sum(bool(statement.outputs) for statement in foreseen)
            self.counts["refusals"] += sum(bool(statement.reason) for statement in foreseen)

    def _is_due(self, statement: VerdictAttestation, stated: Sequence[VerdictAttestation]) -> bool:
        """Tell whether executors can state it: values of a split rollup are known only with its YES. # A15"""
        bundle = next(e.bundle for e in self._network.reference.entries if e.item_id == statement.bundle_id)
        if bundle is None:
            return False
        producers = {bundle.legs[leg].rollup for leg, _ in bundle.inputs.get(statement.rollup, ())}
        said = {other.rollup: other for other in stated if other.bundle_id == statement.bundle_id}
        return all(
            rollup in said and said[rollup].verdict is Verdict.YES and self._is_due(said[rollup], stated)
            for rollup in producers.intersection(self._nodes)
        )


def play(seed: int) -> Counter[str]:
    """Play one case without a lying majority, whose word in the log would count; raises `AssertionError`."""
    random, network = Random(seed), LogGenerator(seed, replace(make_config(seed), compromised=frozenset()))
    executors = Executors(network)
    for _ in range(BLOCKS):
        network.add_block(random.randint(0, 7), random.randint(0, 1))
    network.drain()
    return executors.counts


def play_all() -> Counter[str]:
    counts: Counter[str] = Counter()
    for seed in range(CASES):
        counts += play(seed)
    return counts


def test_A14_executors_state_what_the_oracle_states() -> None:
    """On any log: references over rollups, deps, messages, whole-rollup access, late and missing certificates."""
    counts = play_all()
    assert counts["statements of 3"] > 300
    assert counts["values"] > 50
    assert counts["refusals"] > 100


@pytest.mark.parametrize("broken", ["_expect", "_hear"])
def test_A14_oracle_notices_an_executor_that_expects_wrongly(monkeypatch: pytest.MonkeyPatch, broken: str) -> None:
    """Control: who expects every bundle to commit, or hears nobody, states something else in some case."""
    if broken == "_expect":
        monkeypatch.setattr(Speculation, "_expect", lambda *_: Status.COMMIT)
    else:
        monkeypatch.setattr(Heard, "get_verdicts", lambda *_: ())
    with pytest.raises(AssertionError, match="rollup"):
        play_all()

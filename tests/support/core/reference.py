"""An engine harness that checks every block against the reference interpreter."""

from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.reference import ReferenceInterpreter
from tests.support.core.external_rollups import ExternalHarness, Item


class ComparedHarness(ExternalHarness):
    """Asserts that both implementations agree on results, decisions, fees, reserves and commitments."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.reference = ReferenceInterpreter(self.genesis)

    def run(self, *items: Item) -> ExecutedBlock:
        block = super().run(*items)
        reference = self.reference
        assert reference.apply(block.header, [self.make_item(item) for item in items]) == block.results
        expected = [(decision.item_id, decision.reason, decision.fee) for decision in reference.decisions]
        assert [(decision.item_id, decision.reason, decision.fee) for decision in block.decisions] == expected
        counts = reference.reserves.entries | reference.quotas.entries
        assert {key: self.get(0, key) or 0 for key in counts} == counts
        assert block.commitment.digest == reference.compute_commitment_digest(block.commitment.parent)
        return block

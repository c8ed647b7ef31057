"""An engine harness whose genesis adds two data rollups to that of `tests.support.core.external_rollups`."""

from dataclasses import dataclass, field, replace

from sequencer.execution.proofs import build_data_proof, list_decisions
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.chain.kinds import DATA_VM
from sequencer.protocol.codec import convert
from sequencer.protocol.items.bundle import Leg
from sequencer.protocol.light.data import Publication, verify_data
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.results.data_proof import DataProof
from sequencer.protocol.results.executed import ExecutedBlock
from tests.support.core.execution import ALICE
from tests.support.core.external_rollups import EXTERNAL_GENESIS, ExternalHarness, Item

FEED = 6
NEWS = 7
DATA_ROLLUPS = (
    Rollup(FEED, "feed", DATA_VM, RollupKind.EMBEDDED, ()),
    Rollup(NEWS, "news", DATA_VM, RollupKind.EMBEDDED, ()),
)
DATA_GENESIS = replace(
    EXTERNAL_GENESIS,
    rollups=(*EXTERNAL_GENESIS.rollups, *DATA_ROLLUPS),
    parameters=Parameters(
        idle_ms=40,
        fee_per_byte=3,
        fee_per_state_byte=0,
        max_pending_items_per_rollup=16,
    ),
)
"""A rollup's waiting bundles reach their limit at 32 KiB of entries."""


def data_leg(*entries: bytes, rollup: int = FEED) -> Leg:
    """Return a leg in which Alice publishes these entries."""
    return Leg(rollup, ALICE, (), (), (), entries)


@dataclass
class DataHarness(ExternalHarness):
    """Also stores each block's items, to build and verify data proofs as a node and a reader would."""

    genesis: Genesis = DATA_GENESIS
    items: list[list[bytes]] = field(default_factory=list)

    def run(self, *items: Item) -> ExecutedBlock:
        self.items.append([self.make_item(item)[0] for item in items])
        return super().run(*items)

    def prove(self, rollup: int = FEED) -> DataProof:
        """Return the proof for the latest height."""
        decisions = list_decisions(self.blocks[-1], rollup)
        items = {
            decision.item_id: self.items[decision.ordered_height - 1][decision.ordered_index] for decision in decisions
        }
        return build_data_proof(self.blocks[-1], rollup, items)

    def verify(self, proof: DataProof, rollup: int = FEED) -> tuple[Publication, ...]:
        """Encode and decode a proof, and verify it against the latest commitment."""
        return verify_data(
            convert(proof, DataProof, "data"), rollup, self.blocks[-1].commitment, self.genesis.network_id
        )

    def publish(self, *items: Item) -> list[bytes]:
        """Execute a block and return the verified entries that it published on feed."""
        self.run(*items)
        return [entry for publication in self.verify(self.prove()) for entry in publication.entries]

"""Check that a transaction is ordered whichever connected node it is given to (I13)."""

from collections.abc import Iterator, Sequence

from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER, Workload

NONCE_KEY = 12
"""The nonce key of this module's transactions, which no other simulated client uses."""


class PathChecker:
    """Gives nodes one transaction each. Unlike the client, it tries no other node, and stops once the node holds it."""

    def __init__(self, scheduler: Scheduler, client: SimulatedClient, workload: Workload) -> None:
        self._scheduler = scheduler
        self._client = client
        self._workload = workload
        self._bundles: dict[int, Bundle] = {}

    def start(self, nodes: Sequence[SimulatedNode]) -> None:
        """Submit to the first of these nodes, as far as there are funded accounts. They must not crash any more."""
        genesis = self._workload.genesis
        for node, payer in zip(nodes, self._workload.accounts[:-1], strict=False):
            leg = Leg(genesis.rollups[0].id, payer, (), (), ())
            bundle = Bundle(
                network_id=genesis.network_id,
                payer=payer,
                nonce_key=NONCE_KEY,
                sequence=0,
                valid_from=0,
                valid_until=FOREVER,
                deps=(),
                legs=(leg,),
            )
            self._bundles[node.index] = bundle
            self._submit(node, self._workload.sign_bundle(bundle))

    def list_obligations(self) -> Iterator[OwedProgress]:
        """Yield the transactions that have not been ordered."""
        for node, bundle in self._bundles.items():
            if self._client.get_next_sequence(bundle) == 0:
                yield OwedProgress("I13", f"was given bundle {bundle.id.hex()[:8]}, which is not final", node=node)

    def _submit(self, node: SimulatedNode, signed: SignedBundle) -> None:
        is_held = node.replica is not None and node.replica.is_pending(signed.id)
        if not is_held and self._client.get_next_sequence(signed.bundle) == 0:
            self._client.submit((signed.item_bytes,), node)
            self._scheduler.call_after(SECOND, self._submit, node, signed)

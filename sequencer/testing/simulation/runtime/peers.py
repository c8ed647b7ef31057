"""Decide which simulated nodes are peers, according to the memberships that their replicas report (E6d).

Two nodes share the validator mesh if each lists the other as a validator. A node that is not a member, or that is cut
off, requests data from the open hosts that it knows. The genesis validators also serve as every node's seed peers. A
node that is cut off uses discovered peers too (F9).
"""

from collections.abc import Mapping

from sequencer.protocol.chain.epoch_change import Membership
from sequencer.protocol.primitives import PublicKey, ValidatorId
from sequencer.testing.simulation.runtime.network import Route

FIRST_SEED_ID = 2**31
"""A node that is known only as a seed peer has this id plus its node number."""


class SimulatedPeerDirectory:
    """One node's mapping between the ids that its replica uses and the numbers of simulated nodes."""

    def __init__(self, owners: Mapping[PublicKey, int], seed_count: int) -> None:
        self._owners = owners
        self._nodes: dict[ValidatorId, int] = {}
        self.seed_count = seed_count
        self.ids: dict[int, ValidatorId] = {node: node for node in range(seed_count)}
        """The id of each node that the current membership lists."""
        self.is_following = False
        """Whether the node uses connections outside the mesh. Like a real one, it then keeps them."""
        self.discovered: tuple[int, ...] = ()
        """The nodes that it has chosen from its address book."""

    def update(self, membership: Membership) -> None:
        self.ids = {
            self._owners.get(validator.public_key, validator.id): validator.id for validator in membership.validators
        }
        self._nodes.update((peer, node) for node, peer in self.ids.items())
        self.is_following |= membership.index is None

    def knows(self, node: int) -> bool:
        """Return whether another node is a validator of the membership or a seed peer."""
        return node in self.ids or node < self.seed_count

    def get_node(self, peer: ValidatorId) -> int:
        """Return the number of the node with this id."""
        return self._nodes.get(peer, peer % FIRST_SEED_ID)


def find_route(source: int, own: SimulatedPeerDirectory, target: int, other: SimulatedPeerDirectory) -> Route:
    """Return how the node `source`, with the directory `own`, uses a connection to `target`."""
    if target in own.ids and source in other.ids:
        return Route(own.ids[target], is_mesh=True)
    is_used = (own.is_following and own.knows(target)) or target in own.discovered
    return Route(own.ids.get(target, FIRST_SEED_ID + target) if is_used else None, is_mesh=False)

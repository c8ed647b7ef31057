"""Simulated operators who change the committee during a run with epochs (K1, K2, K4, K5).

Each operator controls one stake account, acts once, and resends its operations until they are final. It also
unjails its validator some time after each jailing, whether or not the node has recovered. Byzantine
validators unbond and rotate their keys too, as they would to escape slashing. No combination of the actions can give
faulty validators more than the tolerated power F in any committee.
"""

import random
from collections import Counter
from dataclasses import replace
from hashlib import sha256

from sequencer.protocol.chain.staking import make_registration
from sequencer.protocol.codec import encode
from sequencer.protocol.host.events import KeysAdded
from sequencer.protocol.items.bundle import Argument, Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.testing.simulation.byzantine.adversary import RecordingSigner
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.faults.roles import Roles
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, SECOND, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme, SimulatedSigner
from sequencer.testing.simulation.workload import FOREVER

LAST_ACTION_US = HEAL_US // 2
"""The latest time for which an action is scheduled.

An action takes effect two epochs later, which should often be while faults are still active.
"""
MAX_UNJAIL_DELAY_US = 8 * SECOND
MIN_COMMITTEE_SIZE = 4
"""Departures that would leave fewer validators wait (K1d)."""


def make_hosts(scheme: SimulatedScheme, node: int) -> list[SimulatedSigner]:
    """Return the keys of a node's three libp2p hosts."""
    return [scheme.make_signer(f"{host}{node}") for host in ("votes", "data", "open")]


class Operators:
    """Draws the actions of one run and submits their operations."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        scheme: SimulatedScheme,
        history: RunHistory,
        reference: ReferenceInterpreter,
        client: SimulatedClient,
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._scheme = scheme
        self._history = history
        self._reference = reference
        self._client = client
        self._nodes = client.nodes
        self._unit = history.genesis.parameters.stake_unit
        self._powers = [validator.power for validator in history.genesis.validators]
        self._sequences: Counter[Address] = Counter()

    def start(self, roles: Roles) -> None:
        """Schedule the actions. A candidate is a full node that either joins or replaces a validator's hosts."""
        faulty = roles.byzantine | roles.unreliable
        idle = self._rng.sample(range(len(self._powers)), len(self._powers))
        for candidate in range(len(self._powers), len(self._nodes)):
            movable = [node for node in idle if node not in roles.byzantine]
            if movable and self._rng.random() < 0.4:
                idle.remove(movable[0])
                self._scheduler.call_at(self._draw_time(), self._register, movable[0], candidate)
            else:
                # Only a committee with more than four members can jail, so most candidates join at once.
                self._scheduler.call_at(self._rng.choice((SECOND, SECOND, self._draw_time())), self._join, candidate)
        leavers: set[int] = set()
        for node in idle:
            action = self._rng.choice(("stay", "rotate", "unbond", "unbond", "bond"))
            if action == "rotate":
                self._scheduler.call_at(self._draw_time(), self._register, node, node)
            elif action == "unbond" and self._may_leave({*leavers, node} - faulty, faulty):
                leavers.add(node)
                self._scheduler.call_at(self._draw_time(), self.sign, node, "unbond", self._powers[node] * self._unit)
            elif action == "bond" and node not in faulty:
                self._scheduler.call_at(self._draw_time(), self.sign, node, "bond", self._unit)
        for owner in range(len(self._nodes)):
            self._unjail_periodically(owner)

    def _unjail_periodically(self, owner: int) -> None:
        account = self._scheme.make_signer(f"val{owner}").public_key
        service = self._reference.staking.services.get(account)
        is_idle = self._reference.sequences.get((account, 0), 0) == self._sequences[account]
        if (
            service is not None
            and service.is_jailed
            and is_idle
            and not self._reference.staking.stakes[account].is_slashed
        ):
            self.sign(owner, "unjail")
        self._scheduler.call_after(self._rng.randint(SECOND, MAX_UNJAIL_DELAY_US), self._unjail_periodically, owner)

    def _draw_time(self) -> int:
        return self._rng.randint(SECOND // 2, LAST_ACTION_US)

    def _may_leave(self, leavers: set[int], faulty: frozenset[int]) -> bool:
        """Return whether the faulty power stays within F even if all `leavers` go and nobody joins."""
        remaining = sum(power for node, power in enumerate(self._powers) if node not in leavers)
        remaining = max(remaining, min(MIN_COMMITTEE_SIZE, len(self._powers)))
        return sum(self._powers[node] for node in faulty) <= (remaining - 1) // 3

    def _join(self, node: int) -> None:
        self.sign(node, "bond", self._unit)
        self._register(node, node)

    def _register(self, owner: int, index: int) -> None:
        """Give the node `index` new keys, and register them and its hosts for the account of `owner`."""
        node = self._nodes[index]
        name = f"val{owner} on node {index}"
        signer = self._scheme.make_signer(name)
        secrets = [sha256(f"{name} {use}".encode()).digest() for use in ("l1", "decryption")]
        is_recorded = isinstance(node.config.keys[0].signer, RecordingSigner)
        keys = PrivateKeys(RecordingSigner(signer, self._history) if is_recorded else signer, *secrets)
        self._history.owners[signer.public_key] = index
        node.config = replace(node.config, keys=(*node.config.keys, keys))
        node.handle(KeysAdded(keys))
        account = self._scheme.make_signer(f"val{owner}").public_key
        hosts = make_hosts(self._scheme, index)
        registration = make_registration(self._history.genesis.network_id, account, f"val{owner}", keys, hosts)
        self.sign(owner, "set_keys", encode(registration))

    def sign(self, owner: int, name: str, *arguments: Argument) -> None:
        """Send a system operation of a node's stake account until it is final."""
        signer = self._scheme.make_signer(f"val{owner}")
        account = signer.public_key
        leg = Leg(SYSTEM_NAMESPACE, account, (), (Operation(name, arguments),), None)
        bundle = Bundle(
            network_id=self._history.genesis.network_id,
            payer=account,
            nonce_key=0,
            sequence=self._sequences[account],
            valid_from=0,
            valid_until=FOREVER,
            deps=(),
            legs=(leg,),
        )
        self._sequences[account] += 1
        signed = SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))
        self._client.send([self._client.describe(signed, is_owed=False)])

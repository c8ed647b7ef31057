"""A rich account that raises prices by using state, keys, slots and gas, and pays for all of it (A54)."""

import random
from collections import Counter
from collections.abc import Sequence

from msgspec.structs import replace

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.bundle import DEFAULT_MAX_PRICE, AccessMode, Leg, Operation
from sequencer.protocol.items.extensions.wrapper import MAX_WRAPPER_GAS, compute_extra, make_legs
from sequencer.protocol.primitives import Address, RollupId
from sequencer.testing.simulation.checkers.execution.isolation import BYSTANDER
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.senders import Draft, Senders
from sequencer.testing.simulation.workload import FOREVER

ATTACKER = "paying attacker"
"""The name of the attacker's account."""
_TARGET: RollupId = 3
_QUOTA = 96 << 10
_VALUES = 56
"""The number of 1 KiB values that the attacker writes.

They exceed the half of `_QUOTA` that has the lowest price, but leave room for others.
"""
_BALANCE = 10**13
_PENNILESS_KEY = bytes([9]) * 32


def add_paying_attacker(genesis: Genesis, scheme: SimulatedScheme) -> Genesis:
    """Fund the attacker and the bystander, and lower the quota of the rollup that it grows."""
    balances = dict(genesis.fee_balances) | {
        scheme.make_signer(name).public_key: _BALANCE for name in (ATTACKER, BYSTANDER)
    }
    rollups = (replace(rollup, state_quota=_QUOTA) if rollup.id == _TARGET else rollup for rollup in genesis.rollups)
    return replace(genesis, rollups=tuple(rollups), fee_balances=tuple(sorted(balances.items())))


class PayingAttacker:
    """Attacks each resource from a nonce key of its own. `counts` names the resources whose price has risen."""

    def __init__(
        self, scheduler: Scheduler, rng: random.Random, scheme: SimulatedScheme, reference: ReferenceInterpreter
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._reference = reference
        self._signer = scheme.make_signer(ATTACKER)
        self._written = 0
        self.counts: Counter[str] = Counter()

    def start(self, client: SimulatedClient) -> None:
        """Schedule its transactions. A third of the attacks accept only the lowest price, and wait for it."""
        for nonce_key, draw in enumerate((self._grow_state, self._hold_key, self._declare_gas)):
            max_price = self._rng.choice((1, DEFAULT_MAX_PRICE, DEFAULT_MAX_PRICE))
            senders = Senders(self._scheduler, self._rng, self._reference, client, nonce_key, max_price=max_price)
            senders.add(self._signer, draw)
        self._note_prices(client.nodes)

    def _note_prices(self, nodes: Sequence[SimulatedNode]) -> None:
        if replica := self._rng.choice(nodes).replica:
            for _, resource, _ in replica.engine.state.meters.list_raised_prices():
                self.counts[f"raised_price_of_{resource}"] = 1
        self._scheduler.call_after(SECOND, self._note_prices, nodes)

    def _grow_state(self, account: Address) -> list[Draft]:
        numbers = range(self._written, min(self._written + 14, _VALUES))
        writes = tuple(Operation("set", (f"kv/fill/{number}", bytes(1_024))) for number in numbers)
        self._written = numbers.stop
        if writes:
            return [((Leg(_TARGET, account, (), writes, None),), False)]
        return []

    def _hold_key(self, account: Address) -> list[Draft]:
        """Wait for any external rollup with a key of the target, and queue further bundles behind that key."""
        slow = [
            rollup.id
            for rollup in self._reference.network.rollups
            if rollup.is_external and rollup.has_operations and not rollup.is_secured
        ]
        held = Leg(_TARGET, account, (), (), (("kv/held", AccessMode.WRITE),))
        if slow:
            return [((held, Leg(self._rng.choice(slow), account, (), (), ())), True), *[((held,), False)] * 8]
        return []

    def _declare_gas(self, account: Address) -> list[Draft]:
        """Take a second of an embedded EVM rollup's gas per bundle, with transactions that can never run."""
        rules = self._reference.network.item_rules
        rate = self._reference.parameters.evm_gas_per_second
        if not rules.embedded_evm_by_chain_id:
            return []
        unsigned = Transaction(
            chain_id=next(iter(rules.embedded_evm_by_chain_id)),
            sender=get_address(_PENNILESS_KEY),
            gas=min(rate, MAX_WRAPPER_GAS),
            max_fee_per_gas=10**15,
            to=bytes(20),
        )
        other = Leg(_TARGET, account, (), (), ())
        binding = compute_binding(rules.network_id, FOREVER, compute_extra([other, unsigned]), [unsigned])
        signed = sign_transaction(add_marker(unsigned, binding), _PENNILESS_KEY)
        return [(make_legs([other, signed], {}, account, FOREVER, rules), False)] * 3

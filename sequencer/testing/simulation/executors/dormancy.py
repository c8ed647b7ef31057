"""A user who sends assets to the hostile registrant's rollups, and leaves each one once it is dormant (A53, I31)."""

from __future__ import annotations

from collections import Counter

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.items.bundle import ANY_PRICE, Bundle, Leg, Operation
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import Client, TrackedTransaction
from sequencer.testing.simulation.encryption import EncryptingClients
from sequencer.testing.simulation.executors.hostile import HOSTILE, LEAVE_UNTIL_US
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.workload import ASSETS, FOREVER, Workload
from sequencer.vm.registry import has_balances

NONCE_KEY = 11
DEPOSIT = 100
"""The amount sent to each rollup. It exceeds what the registrant steals from its attested rollup during a run."""


class LeavingUser(Observer):
    """Uses a plain bundle, an escape or an encrypted bundle, and checks that dormancy refuses none of them."""

    def __init__(
        self,
        scheduler: Scheduler,
        history: RunHistory,
        reference: ReferenceInterpreter,
        workload: Workload,
        encrypting: EncryptingClients | None,
    ) -> None:
        self._scheduler = scheduler
        self._history = history
        self._reference = reference
        self._workload = workload
        self._encrypting = encrypting
        self._account = workload.accounts[1]
        self._entered: set[RollupId] = set()
        self._left: set[RollupId] = set()
        self._exits: dict[Digest, Rollup] = {}
        """The undecided bundles that leave a rollup."""
        self._sent: list[TrackedTransaction] = []
        self.counts: Counter[str] = Counter()

    def start(self, client: Client) -> None:
        """Schedule the first turn."""
        self._scheduler.call_after(SECOND, self._take_turn, client)

    def _take_turn(self, client: Client) -> None:
        if self._scheduler.now_us >= LEAVE_UNTIL_US:
            return
        self._scheduler.call_after(SECOND, self._take_turn, client)
        if any(transaction.is_pending() for transaction in self._sent):
            return
        self._sent = []
        network = self._reference.network
        home = network.rollups[0]
        for rollup in network.rollups:
            if not rollup.name.startswith(HOSTILE) or not has_balances(rollup):
                continue
            if rollup.id not in self._entered:
                self._entered.add(rollup.id)
                self._add_send(client, home, rollup, DEPOSIT)
            elif rollup.id in network.dormant_rollups and rollup.id not in self._left:
                self._left.add(rollup.id)
                if bundle_id := self._add_send(client, rollup, home, 1):
                    self._exits[bundle_id] = rollup
        client.send(self._sent)

    def _add_send(self, client: Client, source: Rollup, destination: Rollup, amount: int) -> Digest | None:
        """Sign a transfer and return its id, or None if it needs encryption and this run has none."""
        network = self._reference.network
        needs_verdict = source.is_external and not source.supports.escapes
        send = Operation("send", (destination.id, ASSETS[0], self._account, amount))
        bundle = Bundle(
            network_id=network.network_id,
            payer=self._account,
            nonce_key=NONCE_KEY,
            sequence=self._reference.sequences.get((self._account, NONCE_KEY), 0) + len(self._sent),
            valid_from=0,
            valid_until=FOREVER,
            decide_within=network.item_rules.min_decide_within if needs_verdict else 0,
            deps=(),
            legs=(Leg(source.id, self._account, (), (send,), None),),
            max_price=ANY_PRICE,
        )
        signed = self._workload.sign_bundle(bundle)
        if needs_verdict:
            if self._encrypting is None:
                return None
            signed = self._encrypting.encrypt_bundle(signed)
        self._sent.append(client.describe(signed, is_owed=False))
        return bundle.id

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        for decision in block.decisions:
            if (rollup := self._exits.pop(decision.item_id, None)) is None:
                continue
            if decision.status is Status.COMMIT:
                self.counts[f"left_dormant_{rollup.supports.name.split()[0]}"] += 1
            elif decision.reason.startswith("DORMANT"):
                self._history.report_shared("I31", block.header.height, f"a user cannot leave {rollup.name}")
            else:
                self.counts["dormant_exits_retried"] += 1
                self._left.remove(rollup.id)

"""Upgrade a copy of a simulated network twice, with work in flight, and check that nothing is lost (I30).

At a random time, `Upgrades` reads the disks of all nodes as if they had stopped. The original network runs on. Each
continuation then runs with new validators, parameters and quotas, and its clients submit the items that the original
network has ordered, both before and after that time. All its nodes are honest, but they crash, one validator starts
without a state, and the executors of some rollups never return.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from p2p.addresses import encode_peer_id
from sequencer.execution.atomicity.system.rent import BUDGETS_KEY
from sequencer.execution.continuation.export import VerifiedExport, make_export, verify_export
from sequencer.execution.continuation.genesis import continue_genesis, verify_continuation
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.execution.security.uploads import DEPOSITS_KEY
from sequencer.execution.staking import ledger
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator, ItemRules, Rollup
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.host.effects import SaveSnapshot
from sequencer.protocol.host.events import Event
from sequencer.protocol.items.bundle import SET_KEYS
from sequencer.protocol.items.item import CheckedItem, ClientItem, check_item, check_plaintext
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.parameters import MAX_DECIDE_WITHIN, MAX_STATE_QUOTA
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation.attester import ExecutorIdentity
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.recovery import recover
from sequencer.testing.divergence import (
    Divergence,
    Execution,
    find_divergence,
    find_wrong_result,
    read_execution,
)
from sequencer.testing.simulation.checkers.history import CONTINUATION_HEIGHT, RunHistory
from sequencer.testing.simulation.checkers.liveness import MAX_WAIT_US, Obligation, run_until_nothing_is_owed
from sequencer.testing.simulation.encryption import make_decryption_key
from sequencer.testing.simulation.executors.behaviours import Executor
from sequencer.testing.simulation.executors.geth import GethBlock
from sequencer.testing.simulation.l1 import make_l1_key
from sequencer.testing.simulation.operators import make_hosts
from sequencer.testing.simulation.options import draw_upgraded_parameters
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.fallback import SimulatedFallbacks
from sequencer.testing.simulation.runtime.network import DelayProfile, SimulatedNetwork
from sequencer.testing.simulation.runtime.node import Environment, Observer, SimulatedNode
from sequencer.testing.simulation.runtime.peers import find_route
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.vms import VMS, replay
from sequencer.vm.geth.blocks import read_cursor

COMMITTEE_SIZES = (4, 4, 4, 4, 4, 7)
"""The larger committee has a longer minimum timeout (A21)."""
ABANDONED_SHARE = 0.2
"""The probability that no executor of a rollup takes part in an upgrade."""
BUSY_US = 3 * SECOND
"""For this long, a continuation gets submissions and its nodes crash. The second upgrade happens at its end."""
REPLAYED_HEIGHTS = 20
"""The items of this many blocks on either side of the export are submitted."""
DOWNTIMES_MS = (1, 60_000, 86_400_000)


class StoppedExecutor(NamedTuple):
    """What `sequencer node upgrade` keeps of an executor."""

    identity: ExecutorIdentity
    snapshot: EngineSnapshot
    geth_blocks: list[GethBlock]


class Upgrades(Observer):
    """Runs the continuations of one seed, and compares their blocks with the reference interpreter's."""

    def __init__(self, seed: int, history: RunHistory, scheme: SimulatedScheme, max_inline_bytes: int) -> None:
        self._max_inline_bytes = max_inline_bytes
        self.counts: Counter[str] = Counter()
        self.rng = random.Random(f"{seed}/upgrades")
        self._history, self._scheme, self._verifier = history, scheme, scheme.make_verifier()
        self._export: VerifiedExport | None = None
        self._executors: list[StoppedExecutor] = []
        self._corrupt_rollups: set[int] = set()
        self._blocks: dict[Height, tuple[FinalizedBlock, ExecutedBlock]] = {}
        self._executions: dict[Height, Callable[[], Execution]] = {}
        """Reads the result of the node that executed each of those blocks first."""
        self._admitted: set[Digest] = set()
        self._height = 0

    def read_disks(self, validators: Sequence[SimulatedNode], executors: Sequence[Executor]) -> None:
        """Export the highest certified block that a validator has, and roll the executors back to it."""
        self._export, self._executors = None, []
        for node in sorted(validators, key=lambda each: -each.store.durable.certified_height):
            durable, genesis = node.store.durable, node.config.genesis
            if durable.certificate is not None and (engine := _replay(node, durable.certified_height)) is not None:
                changes = [each for each in durable.epoch_changes if each.commitment.height <= engine.height]
                if len(changes) + genesis.first_epoch == engine.header.epoch + engine.header.is_closing:
                    export = make_export(engine, durable.certificate, changes)
                    self._export = verify_export(export, genesis, None, self._verifier)
                    break
        else:
            return
        height = self._export.commitment.height
        rollups = sorted({node.identity.rollup for node in executors})
        abandoned = {rollup for rollup in rollups if self.rng.random() < ABANDONED_SHARE}
        for node in executors:
            rollup, top = node.identity.rollup, node.store.durable.height
            self._corrupt_rollups |= {rollup} if node.forges else set()
            if rollup in abandoned:
                continue
            if (engine := _replay(node, min(height, top))) is not None and not engine.is_frozen(rollup):
                blocks = node.geth.blocks[: read_cursor(engine.get_state(rollup)).sealed + 1] if node.geth else []
                self._executors.append(
                    StoppedExecutor(node.identity, EngineSnapshot.from_bytes(engine.take_snapshot()), blocks)
                )
                self.counts += Counter(upgrade_rollback=top > height, upgrade_executor_behind=top < height)

    def run(self) -> None:
        """Run both continuations, unless no block was certified at the time of `read_disks`."""
        if self._export is None:
            return
        self._reference = reference = ReferenceInterpreter(
            self._history.genesis,
            lambda item, bundle: check_plaintext(item, bundle, reference.network.item_rules, self._verifier),
            replay,
        )
        for height in range(1, self._export.commitment.height + 1):
            self._apply(self._history.log[height])
        for number in (1, 2):
            if self._export is not None and not self._history.has_failed:
                self._continue(self._export, number)

    def _check_item(self, item: bytes, rules: ItemRules) -> CheckedItem:
        return check_item(item, rules, self._verifier)

    def _apply(self, block: FinalizedBlock) -> tuple[ItemResult, ...]:
        rules, self._height = self._reference.network.item_rules, block.header.height
        items = [
            (each, self._check_item(each, rules)) for batch in block.batches for each in decode_payload(batch.payload)
        ]
        results = self._reference.apply(block.header, items, block.shares)
        signed = {each.id for _, each in items if isinstance(each, ClientItem)}
        admitted = signed.intersection(each.item_id for each in results if each.status is not Status.INADMISSIBLE)
        if not self._admitted.isdisjoint(admitted):
            self._report("a transaction has run again")
        self._admitted |= admitted
        return results

    def _continue(self, export: VerifiedExport, number: int) -> None:
        genesis, keys = self._make_genesis(export, number)
        self._reference.upgrade(genesis)
        self._blocks.clear()
        self.counts += Counter(upgrade=1, upgrade_pending_items=len(export.snapshot.pending))
        scheduler, first = Scheduler(), export.commitment.height
        validators, executors = self._start_nodes(scheduler, genesis, keys, export)
        for offset in range(-REPLAYED_HEIGHTS, REPLAYED_HEIGHTS):
            ordered = self._history.get_items(first + offset) if first + offset in self._history.log else ()
            # The nodes whose keys the original network registers do not exist here.
            if items := tuple(each for each in ordered if SET_KEYS.encode() not in each):
                time_us = max(0, offset) * BUSY_US // REPLAYED_HEIGHTS
                scheduler.call_at(time_us, self.rng.choice(validators).submit, first + offset, items)
        # An executor that is behind can join only if enough others of its rollup have the state (A49).
        current = [each for each in executors if each.store.durable.height == first]
        expected = [*validators, *(each for each in executors if each in current or _can_download(each, current))]
        inherited = [item.id for item in export.snapshot.pending]
        scheduler.run_until(BUSY_US)
        self._export = None
        if number == 1:
            self.read_disks(validators, executors)
        run_until_nothing_is_owed(
            self._history,
            lambda duration_us: scheduler.run_until(scheduler.now_us + duration_us),
            [partial(self._list_obligations, expected, first, inherited)],
            # A bundle on a rollup without executors waits for its whole timeout.
            max_wait_us=MAX_WAIT_US + MAX_DECIDE_WITHIN * genesis.parameters.idle_ms * MILLISECOND,
        )
        for node in executors:
            if node.replica and node.replica.engine.disputes and node.identity.rollup not in self._corrupt_rollups:
                self._report(f"the executors of rollup {node.identity.rollup} contradict each other")
        if not self._history.has_failed:
            self._compare(export.commitment)

    def _list_obligations(
        self, nodes: Sequence[SimulatedNode], first: Height, inherited: Sequence[Digest]
    ) -> Iterator[Obligation]:
        """Yield the nodes that have not joined the continuation, or still wait for an inherited item."""
        for node in nodes:
            if node.replica is None or node.store.durable.certified_height <= first:
                problem = "has not joined"
            elif node.config.keys and node.replica.observer_reason:
                problem = f"does not sign ({node.replica.observer_reason})"
            elif any(item.id in inherited and item.status is Status.PENDING for item in node.replica.engine.pending):
                problem = "has an undecided item from before it"
            else:
                continue
            yield Obligation("I30", f"in upgrade {self.counts['upgrade']}, node {node.index} {problem}", first)

    def _compare(self, parent: Commitment) -> None:
        """Apply the blocks up to the next export. Hashing the whole state is slow, so only two commitments count."""
        last = max(self._blocks, default=0) if self._export is None else self._export.commitment.height
        for height in range(first := parent.height + 1, last + 1):
            block, executed = self._blocks[height]
            if divergence := find_wrong_result(self._apply(block), executed.results):
                return self._report_divergence(divergence, height)
            if (
                height in (first, last)
                and self._reference.compute_commitment_digest(parent.digest) != executed.commitment.digest
            ):
                divergence = self._reference.compare(self._executions[height]())
                divergence = divergence or Divergence("E2", "the commitment does not link to the previous one")
                # The first block shows the changes that resuming has made to the exported state.
                return self._report_divergence(divergence, height, rule="U4" if height == first else "")
            parent = executed.commitment
        return None

    def _make_genesis(self, export: VerifiedExport, number: int) -> tuple[Genesis, list[PrivateKeys]]:
        """Keep some of the stake accounts, and draw new parameters and quotas."""
        old, validators, keys = export.genesis, [], []
        staying = [
            each
            for each in export.committee.validators
            if not ledger.read_stake(export.system.get, each.account).is_slashed
        ]
        for index in range(100 * number, 100 * number + self.rng.choice(COMMITTEE_SIZES)):
            signer, l1_key, secret = (
                self._scheme.make_signer(f"val{index}"),
                make_l1_key(index),
                make_decryption_key(index),
            )
            votes, data, public = (encode_peer_id(host.public_key) for host in make_hosts(self._scheme, index))
            new = GenesisValidator(
                f"val{index}",
                signer.public_key,
                2,
                votes,
                data,
                public,
                None,
                get_address(l1_key),
                derive_public_key(secret),
            )
            if staying and self.rng.random() < 0.5:
                previous = staying.pop()
                new = replace(new, name=previous.name, account=previous.account)
            validators.append(new)
            keys.append(PrivateKeys(signer, l1_key, secret))
        parameters = draw_upgraded_parameters(self.rng, old.parameters)
        if export.system.get(DEPOSITS_KEY):
            parameters = replace(parameters, upload_deposit=old.parameters.upload_deposit)  # U3 requires this.
        registered_gas = ledger.read_amount(export.system.get, BUDGETS_KEY) * parameters.evm_gas_per_second
        draft = replace(
            old,
            time_ms=export.commitment.time_ms,
            validators=tuple(validators),
            rollups=tuple(map(self._draw_quota, old.rollups)),
            parameters=parameters,
            registration=replace(old.registration, gas_per_second=max(old.registration.gas_per_second, registered_gas)),
        )
        genesis = continue_genesis(draft, export)
        verify_continuation(genesis, export)
        return genesis, keys

    def _draw_quota(self, rollup: Rollup) -> Rollup:
        quota = self.rng.choice((1, rollup.state_quota, rollup.state_quota, 2 * rollup.state_quota))
        return replace(rollup, state_quota=min(quota, MAX_STATE_QUOTA))

    def _start_nodes(
        self, scheduler: Scheduler, genesis: Genesis, keys: Sequence[PrivateKeys], export: VerifiedExport
    ) -> tuple[list[SimulatedNode], list[Executor]]:
        def gossip(origin: int, event: Event) -> None:
            for node in nodes:
                if node.index != origin:
                    scheduler.call_after(self.rng.randint(1, 50) * MILLISECOND, node.handle, event)

        def restart(node: SimulatedNode) -> None:
            node.crash()
            network.drop_node(node.index)
            node.boot()
            network.reconnect_node(node.index)

        seed, now_ms = genesis.hash.hex(), genesis.time_ms + self.rng.choice(DOWNTIMES_MS)
        network = SimulatedNetwork(
            scheduler, seed, len(keys), DelayProfile(5_000, 10_000, 100_000), len(self._executors)
        )
        owners = {each.public_key: index for index, each in enumerate(genesis.validators)}
        environment = Environment(
            scheduler, seed, network, self, gossip, now_ms, self._check_item, owners, self._max_inline_bytes
        )
        config = ReplicaConfig(genesis, (), self._verifier, vms=VMS)
        validators = [SimulatedNode(environment, replace(config, keys=(each,)), i, 0) for i, each in enumerate(keys)]
        for validator in validators[1:]:
            _save(validator, export.snapshot)
        executors = []
        for index, (identity, snapshot, geth_blocks) in enumerate(self._executors, len(keys)):
            executors.append(executor := Executor(environment, replace(config, executor=identity), index, 0))
            _save(executor, snapshot)
            if executor.geth is not None:
                executor.geth.blocks = geth_blocks
        for executor in executors:
            executor.others = [
                each for each in executors if each is not executor and each.identity.rollup == executor.identity.rollup
            ]
        nodes = [*validators, *executors]
        network.find_route = lambda one, other: find_route(one, nodes[one].directory, other, nodes[other].directory)
        for node in nodes:
            node.boot()
        network.attach(list(nodes))
        SimulatedFallbacks(scheduler, network, nodes).run()
        for node in self.rng.sample(nodes, 2):
            scheduler.call_at(self.rng.randrange(BUSY_US), restart, node)
        return validators, executors

    def _report(self, problem: str) -> None:
        self._history.report_shared("I30", self._height, f"after upgrade {self.counts['upgrade']}, {problem}")
        self._history.has_failed = True

    def _report_divergence(self, divergence: Divergence, height: Height, rule: str = "") -> None:
        detail = f"after upgrade {self.counts['upgrade']}, {divergence.detail}"
        self._history.report_divergence(divergence._replace(detail=detail), height, rule=rule, unit=CONTINUATION_HEIGHT)
        self._history.has_failed = True

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        engine = None if node.replica is None else node.replica.engine
        read = partial(read_execution, f"node {node.index}", block, engine)
        if (height := block.header.height) not in self._blocks:
            self._blocks[height] = node.store.durable.blocks[height], block
            self._executions[height] = read
            if engine is not None:
                self._check_deadlines(engine)
        elif self._blocks[height][1].commitment != block.commitment:
            divergence = find_divergence(height, self._executions[height](), read(), self._reference.network)
            assert divergence is not None
            self._report_divergence(divergence, height, rule="E2")

    def _check_deadlines(self, engine: ExecutionEngine) -> None:
        """Require that no deadline has passed, and that no item on an embedded rollup is blocked for too long (A25)."""
        undecided = {item.id: item for item in engine.pending if item.status is Status.PENDING}
        blockers = {
            ancestor
            for item in undecided.values()
            for participant in item.participants
            if participant.rollup not in engine.genesis.item_rules.executor_sets
            for ancestor, _, _ in participant.ancestors
        }
        for item_id in undecided:
            ticks_left = (engine.get_deadline(item_id) or 0) - engine.height
            if ticks_left <= 0:
                self._report(f"item {item_id.hex()[:8]} has outlived its deadline")
            elif item_id in blockers and ticks_left > engine.genesis.blocking_ticks:
                self._report(f"item {item_id.hex()[:8]} may block another one for {ticks_left} more ticks")

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        self._report(f"node {node.index} has banned node {peer}: {reason}")

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        self._report(f"node {node.index} has raised an alarm: {reason}")

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        self._report(f"node {node.index} has stopped: {error}")


def has_lasting_blocker(reference: ReferenceInterpreter) -> bool:
    """Return whether an item blocks another on an embedded rollup for longer than the lowest blocking limit (A25)."""
    limit = reference.tick + 1 + reference.genesis.min_decide_within
    return any(
        parent.is_undecided and parent.deadline > limit
        for entry in reference.undecided
        for rollup, parents in entry.parents.items()
        if rollup not in reference.rollups.external
        for parent in parents
    )


def _replay(node: SimulatedNode, height: Height) -> ExecutionEngine | None:
    """Return a node's state after a block, or None if its disk lacks the data."""
    with node.store.borrow() as store:
        engine = recover(node.config, store.load_until(height), lambda block, executed: None).engine
    return engine if engine.height == height else None


def _save(node: SimulatedNode, snapshot: EngineSnapshot) -> None:
    if (last := snapshot.decided[-1].commitment).height:
        header = replace(node.config.genesis.header, height=last.height)
        with node.store.borrow() as store:
            store.save_snapshot(SaveSnapshot(header, snapshot, last))


def _can_download(node: Executor, current: Sequence[Executor]) -> bool:
    seats = node.config.genesis.item_rules.executor_sets.get(node.identity.rollup)
    keys = {each.identity.signer.public_key for each in current}
    if seats is None or node.identity.signer.public_key not in seats.public_keys:
        return False  # The key that this node replaces cannot vouch for a state.
    return len(keys.intersection(seats.public_keys)) >= seats.threshold

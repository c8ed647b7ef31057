"""A scripted cluster of validators and executors."""

from collections.abc import Sequence

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import PeerMessage, SyncRequest
from sequencer.protocol.host.recovery import EMPTY_RECOVERY, RecoveredState
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import Decision
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.replica.replica import Replica
from sequencer.replica.sync.servers import make_blocks_response
from tests.support.core.committee import VERIFY, at
from tests.support.core.executors import GAMMA, GENESIS, LogHarness, make_executor_signer
from tests.support.core.replicas import FakeDisk, ReplicaCluster

EXECUTOR = 100
"""The cluster index of gamma's first executor."""


class ExecutorCluster(ReplicaCluster):
    """Four validators, and executors of gamma that follow them by block sync."""

    def __init__(self, genesis: Genesis = GENESIS) -> None:
        self.longest_wait_ticks = 0
        """The most ticks for which an item has been pending on validator 0."""
        super().__init__(genesis)
        self.chain = LogHarness(genesis=genesis)

    def handle(self, index: int, event: events.Event) -> tuple[out.Effect, ...]:
        effects = super().handle(index, event)
        if index == 0 and index in self.replicas:
            state = self.replicas[0].engine.state
            waits = [state.tick - item.tick for item in state.latest.pending]
            self.longest_wait_ticks = max([self.longest_wait_ticks, *waits])
        return effects

    def start_executor(self, index: int, recovery: RecoveredState = EMPTY_RECOVERY) -> None:
        """Start gamma's executor `index`, and connect it to all validators."""
        identity = RollupNodeIdentity.from_executor_key(GAMMA, make_executor_signer(GAMMA, index))
        number = EXECUTOR + index
        self.disks.setdefault(number, FakeDisk())
        config = ReplicaConfig(self.genesis, (), VERIFY, rollup_node=identity)
        replica = Replica(config, recovery)
        self.replicas[number] = replica
        self._perform(number, None, replica.start(at(self.now_ms)))
        for validator in range(4):
            self.handle(number, events.PeerConnected(validator))

    def kill_executor(self, index: int) -> None:
        """Crash an executor, losing the events queued for it."""
        del self.replicas[EXECUTOR + index]

    def restart_executor(self, index: int) -> None:
        """Restart a crashed executor from its disk."""
        self.start_executor(index, self.disks[EXECUTOR + index].recover())

    def _carry(self, source: int, targets: Sequence[int], message: PeerMessage) -> None:  # type: ignore[override] # lists
        """Route messages as usual, except that executors only send sync requests and receive the responses."""
        if source < EXECUTOR:
            super()._carry(source, [target for target in targets if target < EXECUTOR], message)
        elif isinstance(message, SyncRequest):
            (target,) = targets
            first = message.from_height - 1
            blocks = tuple(self.disks[target].blocks[first : first + message.count])
            response = make_blocks_response(StoredBlocks(blocks, None))
            self._post(source, 10, events.MessageReceived(target, response))

    def submit_all(self, *bundles: SignedBundle) -> None:
        """Submit each bundle to validator 0."""
        for number, bundle in enumerate(bundles, 1):
            self.submit(0, bundle, request=number)

    @property
    def decisions(self) -> dict[Digest, tuple[int, Decision]]:
        """The decision height and decision of each bundle on validator 0."""
        blocks = [effect.block for effect in self.find(0, out.StoreExecution)]
        return {decision.item_id: (block.header.height, decision) for block in blocks for decision in block.decisions}

    def run_until_decided(self, *bundles: SignedBundle, until_ms: int = 20_000) -> list[Decision]:
        """Run until all the bundles are decided and return their decisions."""
        self.run(until_ms, lambda: all(bundle.id in self.decisions for bundle in bundles))
        return [self.decisions[bundle.id][1] for bundle in bundles]

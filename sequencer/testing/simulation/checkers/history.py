"""Record the global history of a simulated run, and collect the violations that checkers report.

`EpochHistory` holds the votes and certificates of each epoch. F is the tolerated Byzantine power.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch, BatchHeader, decode_payload
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock, Proposal
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import UnknownEpochError
from sequencer.protocol.host.effects import Effect, StoreExecution
from sequencer.protocol.host.peer_messages import BlockHeaders, ForwardedProposal, PeerMessage
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.primitives import Digest, Epoch, Height
from sequencer.testing.divergence import (
    Divergence,
    StateDifference,
)
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer.testing.simulation.runtime.scheduler import Scheduler

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord


@dataclass(frozen=True, slots=True)
class RuleViolation:
    """A violation of a specification rule or invariant."""

    rule: str
    """The id of the rule or invariant, such as "V6" or "I1"."""
    number: int
    """What `unit` names, or 0 if the violation has no such place."""
    node: int
    """The responsible validator, or -1 if there is no single one."""
    time_ms: int
    """Simulated time since the start of the run."""
    detail: str
    """A description of what went wrong.

    It names an item by the first eight hex digits of its id, which lets the report add that item's history.
    """
    unit: str = "height"
    """What `number` is: a "height", "view", "epoch", lane "position" or signature "number", or empty for an amount."""
    epoch: Epoch = 0
    """The epoch of a view."""


class RunHistory(Observer):
    """All headers, batches and delivered blocks of one run, across all nodes and epochs. It names nodes by number."""

    sent_types = (Proposal, ForwardedProposal, BlockHeaders, Batch)
    effect_types = (StoreExecution,)

    def __init__(
        self, scheduler: Scheduler, genesis: Genesis, faulty: Iterable[int] = (), verifier: Verifier | None = None
    ) -> None:
        self.genesis = genesis
        self.verifier = verifier
        self.faulty = set(faulty)
        """Nodes exempt from checks, because they are Byzantine or an injected fault has made them unreliable."""
        self.owners = {validator.public_key: index for index, validator in enumerate(genesis.validators)}
        """The node that holds each consensus key."""
        self.violations: list[RuleViolation] = []
        self.differences: Sequence[StateDifference] = ()
        """The wrong keys of the first wrong state that was seen."""
        self.has_failed = False
        """Whether a reported violation has ended the run."""
        self.on_failure: Callable[[], None] | None = None
        """Callback that stops the simulation after a violation."""
        self.headers: dict[Digest, BlockHeader] = {}
        self.batches: dict[Digest, BatchHeader] = {}
        self.log: dict[Height, FinalizedBlock] = {}
        """The first block that any node stored at each height."""
        self.epochs: dict[Epoch, EpochHistory] = {}
        self._add_epoch(genesis.committee, genesis.header)
        self.is_beyond_fault_power = self.epochs[0].is_weak_quorum(self.faulty)
        """If Byzantine power exceeds F, the run continues until agreement fails. This tests the checker (I1)."""
        self._scheduler = scheduler

    @property
    def now_us(self) -> int:
        """Simulated time since the start of the run."""
        return self._scheduler.now_us

    def report(self, rule: str, number: int, node: int, detail: str, unit: str = "height", epoch: Epoch = 0) -> None:
        """Record a violation, unless `node` is faulty. See `RuleViolation` for the arguments."""
        if node in self.faulty:
            return
        self.violations.append(
            RuleViolation(
                rule=rule,
                number=number,
                node=node,
                time_ms=self._scheduler.now_us // 1_000,
                detail=detail,
                unit=unit,
                epoch=epoch,
            )
        )
        self.has_failed |= rule in ("I1", "RAISED", "STOPPED") or not self.is_beyond_fault_power
        if self.has_failed and self.on_failure is not None:
            self.on_failure()

    def report_shared(self, rule: str, number: int, detail: str, unit: str = "height") -> None:
        """Record a violation in a result that all nodes compute, even if a faulty node computed it first."""
        self.report(rule, number, -1, detail, unit)

    def report_divergence(self, divergence: Divergence, height: Height, node: int = -1, rule: str = "") -> None:
        """Record a wrong result of a block under `rule`, by default the rule that defines the wrong value."""
        if node not in self.faulty:
            self.differences = self.differences or divergence.differences
        self.report(rule or divergence.rule, height, node, divergence.detail)

    def get_items(self, height: Height) -> list[bytes]:
        """Return the encoded items of a delivered block, in order."""
        return [item for batch in self.log[height].batches for item in decode_payload(batch.payload)]

    def get_chain(self, tip: Digest, low: int) -> list[BatchHeader]:
        """Return the batch headers from `tip` down to position `low`, stopping at the first gap."""
        chain = []
        header = self.batches.get(tip)
        while header is not None and header.position >= low:
            chain.append(header)
            parent = self.batches.get(header.parent)  # A faulty owner can name a batch at any position.
            header = parent if parent is not None and parent.position == header.position - 1 else None
        return chain

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        """Start the history of the next epoch when the first node executes a closing block."""
        assert isinstance(effect, StoreExecution)
        closing = effect.block.header
        if closing.is_closing and closing.epoch + 1 not in self.epochs and node.replica is not None:
            committee = node.replica.engine.state.committees.get_committee(closing.epoch + 1)
            self._add_epoch(committee, closing.get_base(committee.size))

    def _add_epoch(self, committee: Committee, base: BlockHeader) -> None:
        self.headers[base.digest] = base
        self.epochs[committee.epoch] = EpochHistory(self, committee, base)

    def get_committee(self, epoch: Epoch) -> Committee:
        """Return the committee of an epoch that has begun, or raise `UnknownEpochError`."""
        if epoch not in self.epochs:
            raise UnknownEpochError(f"epoch: epoch {epoch} has not begun", epoch)
        return self.epochs[epoch].node_committee

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for record in records:
            if isinstance(record, Batch):
                self.batches.setdefault(record.digest, record.header)
            elif isinstance(record, FinalizedBlock):
                self.headers.setdefault(record.header.digest, record.header)
                self.log.setdefault(record.header.height, record)
                for batch in record.batches:
                    self.batches.setdefault(batch.digest, batch.header)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self.record_headers(message)

    def record_headers(self, message: PeerMessage) -> None:
        """Index the block and batch headers in a message by digest."""
        if isinstance(message, Proposal | ForwardedProposal):
            self.headers.setdefault(message.header.digest, message.header)
        elif isinstance(message, BlockHeaders):
            self.headers.update((header.digest, header) for header in message.headers)
        elif isinstance(message, Batch):
            self.batches.setdefault(message.digest, message.header)

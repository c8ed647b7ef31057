"""Finalized blocks are delivered in height order once their batches are held (O1)."""

from collections.abc import Sequence

from sequencer.ordering.delivery import DeliveryQueue
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.primitives import Digest, Position, Tip, ValidatorIndex
from tests.support.core.committee import SigningCommittee, at, set_tip, tip

SIGNERS = SigningCommittee()
CHAIN = SIGNERS.chain(1, 6)


class FakeBatchSource:
    """Serves a fixed set of batches and records fetches."""

    def __init__(self, *batches: Batch) -> None:
        self.held: dict[Digest, Batch] = {batch.digest: batch for batch in batches}
        self.requests: list[tuple[int, Tip, Position, tuple[int, ...]]] = []

    def get_chain(self, lane: ValidatorIndex, tip: Tip, floor: Position) -> list[Batch] | None:
        found: list[Batch] = []
        digest = tip.digest
        for _ in range(tip.position, floor, -1):
            if digest not in self.held:
                return None
            found.insert(0, self.held[digest])
            digest = self.held[digest].header.parent
        return found

    def fetch_for_delivery(
        self,
        lane: ValidatorIndex,
        tip: Tip,
        floor: Position,
        sources: Sequence[ValidatorIndex],
        due_ms: int,
        is_old: bool,
    ) -> None:
        self.requests.append((lane, tip, floor, tuple(sources)))


def make_headers(*positions: int) -> list[BlockHeader]:
    """Return a chain of headers that advance lane 1 to `positions`. A 0 makes an empty block."""
    headers = [SIGNERS.root]
    for position in positions:
        cut = headers[-1].cut if position == 0 else set_tip(SIGNERS.root.cut, 1, tip(CHAIN[position - 1]))
        headers.append(SIGNERS.child(headers[-1], cut=cut))
    return headers[1:]


def make_queue(source: FakeBatchSource, *headers: BlockHeader) -> DeliveryQueue:
    delivery = DeliveryQueue(SIGNERS.committee.seed, SIGNERS.root, source)
    for header in headers:
        delivery.add(header, None)
    return delivery


def pop(delivery: DeliveryQueue, now_ms: int = 0) -> FinalizedBlock | None:
    return delivery.pop_ready((2, 3), at(now_ms))


def test_O1_block_is_delivered_with_the_batches_above_its_parents_cut() -> None:
    first, second = make_headers(2, 5)
    delivery = make_queue(FakeBatchSource(*CHAIN), first, second)
    blocks = [pop(delivery), pop(delivery), pop(delivery)]
    assert [b and [x.header.position for x in b.batches] for b in blocks] == [[1, 2], [3, 4, 5], None]


def test_O1_empty_block_is_delivered_immediately() -> None:
    (header,) = make_headers(0)
    assert pop(make_queue(FakeBatchSource(), header)) == FinalizedBlock(header, None, ())


def test_O1_block_with_a_missing_batch_delays_later_blocks() -> None:
    delivery = make_queue(FakeBatchSource(), *make_headers(1, 0))
    assert (pop(delivery), delivery.lag) == (None, 2)


def test_O1_L6_missing_batches_are_fetched_from_the_given_sources() -> None:
    source = FakeBatchSource(*CHAIN[:2])
    delivery = make_queue(source, *make_headers(2, 4))
    pop(delivery)
    pop(delivery)
    assert source.requests == [(1, tip(CHAIN[3]), 2, (2, 3))]


def test_O1_batches_of_later_blocks_are_prefetched_once() -> None:
    source = FakeBatchSource()
    delivery = make_queue(source, *make_headers(1, 0, 2, 4))
    for _ in range(2):
        pop(delivery)
    requests = [(tip.position, floor) for _, tip, floor, _ in source.requests]
    assert requests == [(1, 0), (2, 1), (4, 2), (1, 0)]


def test_O1_blocked_since_reports_the_first_miss_until_delivery() -> None:
    source = FakeBatchSource()
    delivery = make_queue(source, *make_headers(1))
    pop(delivery, 70)
    pop(delivery, 90)
    blocked = delivery.blocked_since_ms
    source.held[CHAIN[0].digest] = CHAIN[0]
    block = pop(delivery, 100)
    assert (blocked, block is not None, delivery.blocked_since_ms) == (70, True, None)


def test_C4_delivered_block_carries_its_finalization() -> None:
    (header,) = make_headers(0)
    certificate = SIGNERS.certify(VoteKind.FINALIZE, 1, header.digest)
    delivery = DeliveryQueue(SIGNERS.committee.seed, SIGNERS.root, FakeBatchSource())
    delivery.add(header, certificate)
    block = pop(delivery)
    assert block is not None
    assert block.finalization == certificate


def test_O2_batch_above_a_fork_is_delivered_by_position() -> None:
    fork = SIGNERS.batch(1, 1, items=(b"fork",))
    first = SIGNERS.child(SIGNERS.root, cut=set_tip(SIGNERS.root.cut, 1, tip(fork)))
    second = SIGNERS.child(first, cut=set_tip(SIGNERS.root.cut, 1, tip(CHAIN[1])))
    delivery = make_queue(FakeBatchSource(fork, *CHAIN), first, second)
    blocks = [pop(delivery), pop(delivery)]
    assert [b and b.batches for b in blocks] == [(fork,), (CHAIN[1],)]

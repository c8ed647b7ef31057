"""The order of a block's batches (O2, O3)."""

from sequencer_spec.consensus.headers import Header, list_advances
from sequencer_spec.hashing import Tag, hash_tagged


def compute_lane_order(seed: bytes, view: int, lanes: int) -> list[int]:
    """Return the order of the lanes within each round of a block (O3)."""
    return sorted(range(lanes), key=lambda lane: hash_tagged(Tag.ORDER, seed, view, lane))


def order_positions(seed: bytes, header: Header, parent: Header) -> list[tuple[int, int]]:
    """Return the (lane, position) of each batch that the block adds, in execution order (O2, O3)."""
    advances = list_advances(header, parent)
    lanes = compute_lane_order(seed, header.view, len(header.cut))

    positions = []
    for round_number in range(1, max(advances) + 1):
        for lane in lanes:
            if round_number <= advances[lane]:
                positions.append((lane, parent.cut[lane].position + round_number))
    return positions

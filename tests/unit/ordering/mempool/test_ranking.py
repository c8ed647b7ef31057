"""The turns of validators for an item that all of them know (O7, A14)."""

from sequencer.ordering.mempool.ranking import compute_rank


def test_O7_validators_move_up_when_the_first_is_unreachable() -> None:
    subject = bytes(32)
    first, *others = sorted(range(4), key=lambda index: compute_rank(subject, index, 4))
    ranks = [compute_rank(subject, index, 4, unreachable={first}) for index in others]
    assert ranks == [0, 1, 2]

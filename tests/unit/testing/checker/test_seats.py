"""`SeatHolders` follows the seats through statuses that arrive in any order."""

from itertools import permutations

from sequencer.testing.checker.seats import UNKNOWN_NODE, SeatHolders


def report(holders: SeatHolders, node: str, *, seat: int | None, epoch: int, rollup: str | None = "gamma") -> None:
    holders.on_status(node, {"executes": rollup, "seat": seat, "epoch": epoch})


def test_promoted_standby_holds_the_seat_in_every_order_of_the_statuses() -> None:
    statuses = [("old", 0, 0), ("standby", None, 0), ("old", None, 1), ("standby", 0, 1)]
    for order in permutations(statuses):
        holders = SeatHolders({"gamma": ["old"], "delta": ["other"]})
        for node, seat, epoch in order:
            report(holders, node, seat=seat, epoch=epoch)
        assert holders.executors == {"gamma": ["standby"], "delta": ["other"]}, order


def test_node_that_moves_to_another_seat_leaves_its_first_to_an_unknown_node() -> None:
    holders = SeatHolders({"gamma": ["a", "b", "c"]})
    report(holders, "a", seat=2, epoch=1)
    assert holders.executors == {"gamma": [UNKNOWN_NODE, "b", "a"]}


def test_later_epoch_of_one_seat_does_not_hide_a_change_of_another() -> None:
    holders = SeatHolders({"gamma": ["a", "b", "c"]})
    report(holders, "a", seat=0, epoch=5)
    report(holders, "standby", seat=1, epoch=4)
    assert holders.executors == {"gamma": ["a", "standby", "c"]}


def test_validators_nodes_without_a_seat_and_registered_rollups_change_no_holder() -> None:
    holders = SeatHolders({"gamma": ["a"]})
    report(holders, "val0", seat=None, epoch=1, rollup=None)
    report(holders, "public", seat=None, epoch=1)
    report(holders, "late-0", seat=0, epoch=1, rollup="late")
    assert holders.executors == {"gamma": ["a"]}

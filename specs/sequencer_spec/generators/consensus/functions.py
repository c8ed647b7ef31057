"""Cases for the rules of ordering.md that need no validator: G1, E7, O2, O3, E2 and L9."""

from collections.abc import Iterator, Sequence

from sequencer_spec.consensus import spam
from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.draws.fixed import list_drawn_cases
from sequencer_spec.draws.functions import draw_batch_order, draw_leader_schedule
from sequencer_spec.encoding import decode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.committee import Committee, Validator


def _read_committee(given: Json) -> Committee:
    validators = tuple(Validator("", b"", power) for power in given["powers"])
    return Committee(0, validators, from_hex(given.get("seed", "")))


def _read_headers(given: Json) -> tuple[BlockHeader, BlockHeader]:
    return decode(from_hex(given["header"]), BlockHeader), decode(from_hex(given["parent"]), BlockHeader)


def _make_headers(before: Sequence[int], after: Sequence[int], times: Sequence[int]) -> Json:
    cuts = [tuple(Tip(position, fill(position)) for position in cut) for cut in (before, after)]
    parent = BlockHeader(0, 1, 1, 0, fill(0), times[0], 0, cuts[0])
    return {
        "parent": to_wire(parent),
        "header": to_wire(BlockHeader(0, 2, 2, 1, parent.digest, times[1], 0, cuts[1])),
    }


def _run_thresholds(given: Json) -> Json:
    committee = _read_committee(given)
    signers = given["signers"]
    return {"is_quorum": committee.is_quorum(signers), "is_weak_quorum": committee.is_weak_quorum(signers)}


def _list_thresholds() -> Iterator[Case]:
    large = 2**32 - 1
    for name, powers, signers in (
        ("A single validator is a quorum", [1], [0]),
        ("Two of three validators are no quorum", [1] * 3, [0, 1]),
        ("One of four validators is no weak quorum", [1] * 4, [0]),
        ("Two of four validators are a weak quorum but no quorum", [1] * 4, [0, 3]),
        ("Three of four validators are a quorum", [1] * 4, [0, 1, 3]),
        ("Three of five validators, although 2F + 1, are no quorum", [1] * 5, [0, 1, 2]),
        ("Four of six validators are no quorum", [1] * 6, [0, 1, 2, 3]),
        ("One validator with 7 of 10 units of power is a quorum", [7, 1, 1, 1], [0]),
        ("Three validators with 3 of 10 units of power are no weak quorum", [7, 1, 1, 1], [1, 2, 3]),
        ("Exactly two thirds of a power above 32 bits are no quorum", [large] * 3, [0, 1]),
        ("One unit more than two thirds is a quorum", [large, large, large - 1, 1], [0, 1, 3]),
    ):
        yield Case(name, "G1.1", {"powers": powers, "signers": signers}, " no " in name)
    # Rounding depends on the total modulo three, so these totals have both sides of each threshold for each remainder.
    for total in (6, 7, 8):
        for power in range(1, total):
            given = {"powers": [power, total - power], "signers": [0]}
            reached = sum(_run_thresholds(given).values())
            outcome = ("no weak quorum", "only a weak quorum", "a quorum")[reached]
            yield Case(f"A power of {power} out of {total} is {outcome}", "G1.1", given, is_negative=reached < 2)


def _run_leaders(given: Json) -> Json:
    committee = _read_committee(given)
    leaders = [committee.get_leader(int(view)) for view in given["views"]]
    return {"leaders": leaders, "faulty_run": committee.max_faulty_leader_run}


def _list_leader_schedules() -> Iterator[Case]:
    """Yield the schedules of small committees, and then drawn ones."""

    def case(name: str, *, powers: list[int], views: Sequence[int], seed: bytes = fill(1)) -> Case:
        return Case(name, "E7.1", {"powers": powers, "seed": to_hex(seed), "views": [str(view) for view in views]})

    yield case("An empty list of views has no leaders", powers=[1], views=[])
    yield case("A single validator leads every view", powers=[1], views=[1, 2, 3])
    yield case("Two equal validators alternate", powers=[1, 1], views=range(1, 5))
    yield case("Four equal validators take turns", powers=[1, 1, 1, 1], views=range(1, 9))
    yield case("Another seed changes the order of the turns", powers=[1, 1, 1, 1], views=range(1, 9), seed=fill(2))
    yield case("A validator with 3 of 4 units of power leads three views in four", powers=[3, 1], views=range(1, 9))
    yield case("The schedule of two validators repeats after 32 views", powers=[2, 1], views=[1, 2, 3, 33, 34, 35])
    yield from list_drawn_cases(draw_leader_schedule, "E7.1", count=12)


def _run_order(given: Json) -> Json:
    return {"batches": order_positions(from_hex(given["seed"]), *_read_headers(given))}


def _list_batch_orders() -> Iterator[Case]:
    """Yield blocks of a few batches, and then drawn ones."""

    def case(name: str, *, before: list[int], after: list[int], seed: bytes = fill(1)) -> Case:
        """Return a block that moves the tips of the lanes from the positions `before` to the positions `after`."""
        return Case(name, "O3.1", {"seed": to_hex(seed), **_make_headers(before, after, times=(1, 2))})

    yield case("A block that advances no lane has no batches", before=[0], after=[0])
    yield case("The first batch of a lane has position 1", before=[0], after=[1])
    yield case("The batches of one lane follow the parent's tip in order", before=[2], after=[5])
    yield case("A round has one batch of each lane", before=[0, 0, 0], after=[1, 1, 1])
    yield case("Another seed changes the order of the lanes", before=[0, 0, 0], after=[1, 1, 1], seed=fill(2))
    yield case("Every round has the same order of lanes", before=[0, 10, 20], after=[2, 12, 22])
    yield case("A round skips the lanes that have no further batch", before=[0, 10, 20], after=[3, 10, 21])
    yield from list_drawn_cases(draw_batch_order, "O3.1", count=10)


def _run_signed_height(given: Json) -> Json:
    return {
        "is_signed_height": is_signed_height(
            *_read_headers(given), given["has_outcomes"], given["commitment_interval_ms"]
        )
    }


def _list_signed_heights() -> Iterator[Case]:
    for name, position, times, has_outcomes in (
        ("A block that orders a batch is a signed height", 1, (210, 220), False),
        ("An empty block that decides an outcome is a signed height", 0, (210, 220), True),
        ("An empty block at the start of an interval is a signed height", 0, (199, 200), False),
        ("An empty block several intervals later is a signed height", 0, (10, 1_010), False),
        ("An empty block at the end of its parent's interval is no signed height", 0, (200, 399), False),
        ("An empty block 1 ms after the start of an interval is no signed height", 0, (400, 401), False),
    ):
        given = _make_headers([0], [position], times=times) | {
            "has_outcomes": has_outcomes,
            "commitment_interval_ms": 200,
        }
        yield Case(name, "E2.1", given, " no " in name)


def _run_throttling(given: Json) -> Json:
    heights = spam.get_spam_window(given["parent_height"], given["max_delivery_lag"], given.get("epoch_start", 0))
    if heights and heights[0] <= given.get("snapshot_height", 0):
        return {"throttled": [], "throttled_by_leader": [*range(given["lanes"])]}
    window = [
        spam.ExecutedItem(item["lane"], item["kind"] in spam.RELAYED_KINDS, item["rejection"])
        for item in given["items"]
        for _ in range(item["count"])
        if item["height"] in heights
    ]
    throttled = [lane for lane in range(given["lanes"]) if spam.is_throttled(lane, window)]
    return {"throttled": throttled, "throttled_by_leader": throttled}


def _list_throttling() -> Iterator[Case]:
    def items(count: int, rejection: str | None = None, kind: int = 1, lane: int = 1, height: int = 50) -> Json:
        return {"height": height, "lane": lane, "kind": kind, "rejection": rejection, "count": count}

    effective = items(1, kind=2, lane=0)
    for name, listed in (
        ("One useless item in ten does not throttle a lane", [items(9), items(1, "EXPIRED")]),
        ("One useless item in nine throttles a lane", [items(8), items(1, "EXPIRED"), items(50, lane=0)]),
        ("Spam at the first height of the window throttles a lane", [items(1, "EXPIRED", height=5)]),
        ("Spam at the last height of the window throttles a lane", [items(1, "EXPIRED", height=68)]),
        ("Spam outside the window does not throttle a lane", [items(1, "EXPIRED", height=h) for h in (4, 69)]),
        (
            "Redundancy within the allowance does not throttle a lane",
            [effective, items(1, "DUPLICATE", 2), items(1, "STALE", 4)],
        ),
        (
            "A redundant range or accusation within the allowance does not throttle a lane",
            [items(1, kind=9, lane=0), items(1, "STALE", 8), items(1, "DUPLICATE", 9)],
        ),
        ("Redundancy beyond the allowance throttles a lane", [effective, items(3, "STALE", 2)]),
        ("A forged certificate is not exempt and throttles a lane", [effective, items(1, "BAD_SIGNATURE", 2)]),
        (
            "Displacement of encrypted bundles within the allowance does not throttle a lane",
            [
                items(2, kind=6, lane=0),
                *(items(1, why, 6) for why in ("DECRYPTION_FULL", "GAS_FULL", "SEQUENCE_GAP")),
            ],
        ),
        ("Displacement beyond the allowance throttles a lane", [effective, items(3, "DECRYPTION_FULL", 6)]),
        ("A sequence gap of a plain bundle throttles a lane", [effective, items(1, "SEQUENCE_GAP")]),
    ):
        given = {"lanes": 4, "parent_height": 100, "max_delivery_lag": 32, "items": listed}
        yield Case(name, "L9.1", given, "does not" not in name)
    for name, height in (("Spam in the previous epoch does not throttle", 50), ("Spam in this epoch throttles", 51)):
        given = {"lanes": 4, "parent_height": 100, "max_delivery_lag": 32, "epoch_start": 50}
        yield Case(f"{name} a lane", "L9.1", given | {"items": [items(1, "EXPIRED", height=height)]}, height == 51)
    for name, start, snapshot in (
        ("A snapshot just below the window leaves the rule in force", 0, 4),
        ("After a snapshot in the window, a voter throttles no lane and a leader all", 0, 5),
        ("After a snapshot, a window that ends at the start of the epoch throttles no lane", 68, 70),
    ):
        given = {"lanes": 4, "parent_height": 100, "max_delivery_lag": 32, "epoch_start": start}
        yield Case(name, "L9.1 L9.3", given | {"snapshot_height": snapshot, "items": [items(1, "EXPIRED")]})


HANDLERS = [
    Handler(
        "lane_throttling",
        """Return {throttled, throttled_by_leader}: the lanes among `lanes` that a child of `parent_height` may advance
        by just one batch, according to a voter and to a leader (L9). Both started from `snapshot_height`, if given.
        `items` lists all ordered items, as `count` items of one `height`, `lane` and item
        `kind`. `rejection` is the reason why they were inadmissible, or null. `epoch_start` is the height of the
        epoch's base header, and 0 if it is omitted.""",
        _run_throttling,
        _list_throttling,
    ),
    Handler(
        "thresholds",
        """Return {is_quorum, is_weak_quorum} for the validators `signers` of a committee with these `powers` (G1).""",
        _run_thresholds,
        _list_thresholds,
    ),
    Handler(
        "leader_schedule",
        """Return {leaders, faulty_run} for a committee with these `powers` and the epoch `seed`.
        `leaders` has the leader of each of the `views` (E7). T1 defines `faulty_run`.""",
        _run_leaders,
        _list_leader_schedules,
    ),
    Handler(
        "batch_order",
        """Return {batches}, the [lane, position] of each batch that the encoded BlockHeader `header` adds to `parent`,
        in execution order for the epoch `seed` (O2, O3).""",
        _run_order,
        _list_batch_orders,
    ),
    Handler(
        "signed_height",
        """Return {is_signed_height} for the encoded BlockHeader `header` with this `parent` and
        `commitment_interval_ms`.
        `has_outcomes` says whether the block decides an outcome (E2).""",
        _run_signed_height,
        _list_signed_heights,
    ),
]

"""Cases for the rules of ordering that need no validator: G1, E7, O2, O3, E2 and L9."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from sequencer_spec.consensus import spam
from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.draws.fixed import list_drawn_cases
from sequencer_spec.draws.functions import draw_batch_order, draw_leader_schedule
from sequencer_spec.encoding import decode
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import fill, to_wire
from sequencer_spec.types.attestation import RootAttestation, VerdictList
from sequencer_spec.types.block import BlockHeader, Tip
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.extension import Extension
from sequencer_spec.types.inbox import InboxItem
from sequencer_spec.types.item import SYSTEM_ITEM_KIND, SignedBundle
from sequencer_spec.types.staking import ACCUSATION_KIND


def _read_committee(given: Json) -> Committee:
    validators = tuple(Validator("", b"", power) for power in given["powers"])
    return Committee(0, validators, from_hex(given.get("seed", "")))


def _read_headers(given: Json) -> tuple[BlockHeader, BlockHeader]:
    return decode(from_hex(given["header"]), BlockHeader), decode(from_hex(given["parent"]), BlockHeader)


def _make_cut(positions: list[int]) -> tuple[Tip, ...]:
    return tuple(Tip(position, fill(position)) for position in positions)


def _make_headers(before: list[int], after: list[int], *, parent_ms: int = 1, time_ms: int = 2) -> Json:
    """Return the inputs `parent` and `header`, whose lanes have the positions `before` and `after`."""
    parent = BlockHeader(
        epoch=0,
        view=1,
        height=1,
        parent_view=0,
        parent_digest=fill(0),
        time_ms=parent_ms,
        flags=0,
        cut=_make_cut(before),
    )
    cut = _make_cut(after)
    header = replace(parent, view=2, height=2, parent_view=1, parent_digest=parent.digest, time_ms=time_ms, cut=cut)
    return {"parent": to_wire(parent), "header": to_wire(header)}


def _run_thresholds(given: Json) -> Json:
    committee = _read_committee(given)
    signers = given["signers"]
    return {"is_quorum": committee.is_quorum(signers), "is_weak_quorum": committee.is_weak_quorum(signers)}


def _list_thresholds() -> Iterator[Case]:
    def case(name: str, *, powers: list[int], signers: list[int], is_negative: bool = False) -> Case:
        return Case(name, "G1.1", {"powers": powers, "signers": signers}, is_negative)

    large = 2**32 - 1
    yield case("An empty set of signers is no quorum", powers=[1], signers=[], is_negative=True)
    yield case("A single validator is a quorum", powers=[1], signers=[0])
    yield case("Two of three validators are no quorum", powers=[1] * 3, signers=[0, 1], is_negative=True)
    yield case("One of four validators is no weak quorum", powers=[1] * 4, signers=[0], is_negative=True)
    yield case(
        "Two of four validators are a weak quorum but no quorum", powers=[1] * 4, signers=[0, 3], is_negative=True
    )
    yield case("Three of four validators are a quorum", powers=[1] * 4, signers=[0, 1, 3])
    yield case(
        "Three of five validators, although 2F + 1, are no quorum", powers=[1] * 5, signers=[0, 1, 2], is_negative=True
    )
    yield case("Four of six validators are no quorum", powers=[1] * 6, signers=[0, 1, 2, 3], is_negative=True)
    yield case("One validator with 7 of 10 units of power is a quorum", powers=[7, 1, 1, 1], signers=[0])
    yield case(
        "Three validators with 3 of 10 units of power are no weak quorum",
        powers=[7, 1, 1, 1],
        signers=[1, 2, 3],
        is_negative=True,
    )
    yield case(
        "Exactly two thirds of a power above 32 bits are no quorum",
        powers=[large] * 3,
        signers=[0, 1],
        is_negative=True,
    )
    yield case("One unit more than two thirds is a quorum", powers=[large, large, large - 1, 1], signers=[0, 1, 3])
    # Rounding depends on the total modulo three, so these totals have both sides of each threshold for each remainder.
    for total in (6, 7, 8):
        for power in range(1, total):
            given = {"powers": [power, total - power], "signers": [0]}
            result = _run_thresholds(given)
            if result["is_quorum"]:
                outcome = "a quorum"
            elif result["is_weak_quorum"]:
                outcome = "only a weak quorum"
            else:
                outcome = "no weak quorum"
            name = f"A power of {power} out of {total} is {outcome}"
            yield Case(name, "G1.1", given, is_negative=not result["is_quorum"])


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
        return Case(name, "O3.1", {"seed": to_hex(seed), **_make_headers(before, after)})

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
    def case(name: str, *, parent_ms: int, time_ms: int, has_batch: bool = False, has_outcomes: bool = False) -> Case:
        given = _make_headers(before=[0], after=[1 if has_batch else 0], parent_ms=parent_ms, time_ms=time_ms)
        given |= {"has_outcomes": has_outcomes, "commitment_interval_ms": 200}
        return Case(name, "E2.1", given, is_negative=not _run_signed_height(given)["is_signed_height"])

    yield case("A block that orders a batch is a signed height", parent_ms=210, time_ms=220, has_batch=True)
    yield case(
        "An empty block that decides an outcome is a signed height", parent_ms=210, time_ms=220, has_outcomes=True
    )
    yield case("An empty block at the start of an interval is a signed height", parent_ms=199, time_ms=200)
    yield case("An empty block several intervals later is a signed height", parent_ms=10, time_ms=1_010)
    yield case("An empty block at the end of its parent's interval is no signed height", parent_ms=200, time_ms=399)
    yield case("An empty block 1 ms after the start of an interval is no signed height", parent_ms=400, time_ms=401)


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
    """Yield cases for lane 1 in a spam window of the heights 5 to 68."""
    chain = {"lanes": 4, "parent_height": 100, "max_delivery_lag": 32}

    def items(
        count: int, rejection: str | None = None, *, kind: int = SignedBundle.KIND, lane: int = 1, height: int = 50
    ) -> Json:
        return {"height": height, "lane": lane, "kind": kind, "rejection": rejection, "count": count}

    def case(name: str, *ordered: Json, extensions: tuple[Extension, ...] = (), **changes: int) -> Case:
        given = {**chain, **changes, "items": ordered}
        return Case(name, "L9.1", given, is_negative=bool(_run_throttling(given)["throttled"]), extensions=extensions)

    def snapshot_case(name: str, *, epoch_start: int = 0, snapshot_height: int) -> Case:
        given = {
            **chain,
            "epoch_start": epoch_start,
            "snapshot_height": snapshot_height,
            "items": [items(1, "EXPIRED")],
        }
        return Case(name, "L9.1 L9b.2", given)

    yield case("An empty window throttles no lane")
    yield case("One admitted bundle does not throttle its lane", items(1))
    yield case("One expired bundle alone throttles its lane", items(1, "EXPIRED"))
    yield case("One useless item in ten does not throttle a lane", items(9), items(1, "EXPIRED"))
    yield case("One useless item in nine throttles a lane", items(8), items(1, "EXPIRED"), items(50, lane=0))
    yield case("Spam at the first height of the window throttles a lane", items(1, "EXPIRED", height=5))
    yield case("Spam at the last height of the window throttles a lane", items(1, "EXPIRED", height=68))
    yield case(
        "Spam outside the window does not throttle a lane",
        items(1, "EXPIRED", height=4),
        items(1, "EXPIRED", height=69),
    )

    effective = items(1, kind=VerdictList.KIND, lane=0)
    yield case(
        "Redundancy within the allowance does not throttle a lane",
        effective,
        items(1, "DUPLICATE", kind=VerdictList.KIND),
        items(1, "STALE", kind=RootAttestation.KIND),
    )
    yield case(
        "A redundant range or accusation within the allowance does not throttle a lane",
        items(1, kind=ACCUSATION_KIND, lane=0),
        items(1, "STALE", kind=InboxItem.KIND),
        items(1, "DUPLICATE", kind=ACCUSATION_KIND),
        extensions=(Extension.STAKING, Extension.BRIDGE),
    )
    yield case("Redundancy beyond the allowance throttles a lane", effective, items(3, "STALE", kind=VerdictList.KIND))
    yield case(
        "A forged certificate is not exempt and throttles a lane",
        effective,
        items(1, "BAD_SIGNATURE", kind=VerdictList.KIND),
    )
    yield case(
        "Displacement of encrypted bundles within the allowance does not throttle a lane",
        items(2, kind=SYSTEM_ITEM_KIND, lane=0),
        items(1, "DECRYPTION_FULL", kind=SYSTEM_ITEM_KIND),
        items(1, "GAS_FULL", kind=SYSTEM_ITEM_KIND),
        items(1, "SEQUENCE_GAP", kind=SYSTEM_ITEM_KIND),
        extensions=(Extension.ENCRYPTION,),
    )
    yield case(
        "Displacement beyond the allowance throttles a lane",
        effective,
        items(3, "DECRYPTION_FULL", kind=SYSTEM_ITEM_KIND),
        extensions=(Extension.ENCRYPTION,),
    )
    yield case(
        "A sequence gap of a system item does not throttle a lane",
        effective,
        items(1, "SEQUENCE_GAP", kind=SYSTEM_ITEM_KIND),
    )
    yield case("A sequence gap of a plain bundle throttles a lane", effective, items(1, "SEQUENCE_GAP"))

    yield case("Spam in the previous epoch does not throttle a lane", items(1, "EXPIRED", height=50), epoch_start=50)
    yield case("Spam in this epoch throttles a lane", items(1, "EXPIRED", height=51), epoch_start=50)
    yield snapshot_case("A snapshot just below the window leaves the rule in force", snapshot_height=4)
    yield snapshot_case("After a snapshot in the window, a voter throttles no lane and a leader all", snapshot_height=5)
    yield snapshot_case(
        "After a snapshot, a window that ends at the start of the epoch throttles no lane",
        epoch_start=68,
        snapshot_height=70,
    )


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

"""Cases for rules whose histories are too long or too large for a list of messages: T1, T6, L1, L2 and L8."""

from collections.abc import Iterator
from dataclasses import replace

from sequencer_spec.consensus.host import Disk, Host
from sequencer_spec.consensus.lanes import Lane, Lanes
from sequencer_spec.consensus.timeouts import DECAY_FINALIZATIONS, MAX_EXPONENT, ViewTimeout
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.consensus.scenario import DEFAULTS, make_genesis
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.batch import decode_payload
from sequencer_spec.types.block import FinalizedBlock, Tip
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.primitives import MAX_ITEM_BYTES

LOWEST_BATCH_LIMIT = MAX_ITEM_BYTES + 16
"""The lowest `max_batch_bytes` that a genesis may have."""


def _make_committee(given: Json) -> Committee:
    return Committee(0, (Validator("", b"", 1),) * given["validators"], ZERO_DIGEST)


def _run_backoff(given: Json) -> Json:
    timeout = ViewTimeout(_make_committee(given), DEFAULTS.view_timeout_base_ms, DEFAULTS.max_view_timeout_ms)
    results = []
    for count, nullified, latency_ms in given["finalizations"]:
        for _ in range(count):
            timeout.on_finalized(nullified, latency_ms)
        results.append(timeout.compute(1 + given["unfinalized"], 0))
    return {"timeouts_ms": results}


def _list_backoffs() -> Iterator[Case]:
    def finalize(*, count: int = 1, nullified: int = 0, latency_ms: int | None) -> Json:
        return [count, nullified, latency_ms]

    def case(
        name: str, *finalizations: Json, validators: int = 4, unfinalized: int = 0, is_negative: bool = False
    ) -> Case:
        given = {"validators": validators, "unfinalized": unfinalized, "finalizations": finalizations}
        return Case(name, "T1.1 T6", given, is_negative)

    yield case("An empty list of finalizations has no timeouts")
    yield case("A prompt finalization keeps the timeout of 300 ms", finalize(latency_ms=10))
    yield case(
        "The timeout of a large committee grows every 4 views",
        finalize(nullified=3, latency_ms=900),
        finalize(nullified=4, latency_ms=900),
        validators=13,
        unfinalized=6,
    )
    yield case(
        "The timeout stays at its maximum however many views are unfinalized",
        finalize(latency_ms=10),
        unfinalized=2**40,
    )
    yield case(
        "An unknown latency neither raises nor lowers the backoff",
        finalize(nullified=2, latency_ms=900),
        finalize(count=3, nullified=2, latency_ms=None),
    )
    yield case(
        "The backoff falls when the lower value just covers the median",
        finalize(nullified=2, latency_ms=900),
        # The lower timeout of 300 ms covers a latency of twice its length.
        finalize(count=2, latency_ms=601),
        finalize(count=2, latency_ms=600),
    )
    yield case(
        "The backoff falls by one every 32 finalizations after a rise",
        # Only a backoff of 2, with a timeout of 675 ms, covers this latency, so the median never lowers it.
        finalize(count=5, latency_ms=1_300),
        finalize(nullified=4, latency_ms=1_300),
        finalize(count=DECAY_FINALIZATIONS - 1, latency_ms=1_300),
        finalize(latency_ms=1_300),
        finalize(count=DECAY_FINALIZATIONS - 1, latency_ms=1_300),
        finalize(latency_ms=1_300),
    )
    yield case(
        "The backoff never falls below zero",
        finalize(count=DECAY_FINALIZATIONS, latency_ms=900),
        finalize(nullified=2, latency_ms=900),
        is_negative=True,
    )
    yield case(
        "The backoff never rises above 40",
        finalize(nullified=100, latency_ms=5_000),
        # The backoff falls from 40 to 5, the lowest value at which the timeout still has its maximum.
        finalize(count=(MAX_EXPONENT - 5) * DECAY_FINALIZATIONS, latency_ms=None),
        finalize(count=DECAY_FINALIZATIONS, latency_ms=None),
        is_negative=True,
    )


def _run_penalties(given: Json) -> Json:
    lane = Lane(Tip(0, ZERO_DIGEST))
    penalties = []
    for height, peer in given["reports"]:
        if peer is None:
            lane.penalize(height)
        else:
            lane.on_report(peer, height, _make_committee(given))
        penalties.append(max(0, lane.penalty_end - height))
    return {"remaining_blocks": penalties}


def _list_penalties() -> Iterator[Case]:
    def report(*, height: int, peer: int | None) -> Json:
        return [height, peer]

    def late_at(*heights: int) -> list[Json]:
        """Return the validator's own observations that the lane was late."""
        return [report(height=height, peer=None) for height in heights]

    def case(name: str, reports: list[Json], *, is_negative: bool = False) -> Case:
        return Case(name, "L8", {"validators": 4, "reports": reports}, is_negative)

    yield case("An empty list of reports has no penalties", [])
    yield case("A lane that is late once is penalized for 64 blocks", late_at(0))
    # Each offence comes at the height where the previous penalty ends.
    yield case("Penalties double from 64 up to 4,096 blocks", late_at(0, 64, 192, 448, 960, 1_984, 4_032, 8_128))
    yield case("An offence during a penalty has no effect", late_at(0, 63), is_negative=True)
    yield case("A penalty is remembered until a period of its own length has passed", late_at(0, 127))
    # The second penalty lasts 128 blocks and ends at 192. It halves at 192 + 128, and is cleared 64 blocks later.
    yield case("A penalty halves after a period of its own length", late_at(0, 64, 320))
    yield case("A penalty is cleared after its last halving", late_at(0, 64, 384))
    yield case(
        "Reports of a weak quorum 63 blocks apart cause a penalty",
        [report(height=0, peer=1), report(height=63, peer=2)],
    )
    yield case(
        "Reports 64 blocks apart cause no penalty",
        [report(height=0, peer=1), report(height=64, peer=2)],
        is_negative=True,
    )
    yield case(
        "Repeated reports of one peer cause no penalty",
        [report(height=0, peer=1), report(height=1, peer=1)],
        is_negative=True,
    )
    yield case(
        "Reports of an offence during a penalty cause no later one",
        [*late_at(0), report(height=60, peer=1), report(height=60, peer=2), report(height=64, peer=3)],
        is_negative=True,
    )


def _run_batching(given: Json) -> Json:
    genesis = make_genesis((1,) * given["validators"], **given["parameters"])
    disk = Disk()
    host = Host(genesis, 0, samples.get_seed("v0"), disk, lambda *_: None, lambda _: None)
    lanes = Lanes(host, genesis.header.cut, 0)
    results = []
    header = genesis.header
    for step in given["steps"]:
        before = len(disk.batches)
        host.now_ms = step.get("time", host.now_ms)
        if "delivered" in step:
            header = replace(header, cut=(Tip(step["delivered"], lanes.own.chain[step["delivered"]]), *header.cut[1:]))
            disk.blocks.append(FinalizedBlock(header, None, ()))
            lanes.on_finalized(header.cut)
        if "restart" in step:
            lanes = Lanes(host, header.cut, 0)
        lanes.confirmations = {0} if step.get("is_unconfirmed") else set(range(given["validators"]))
        # Certificates go first (A14h). The cases give them only when enough items wait for a batch to be due anyway.
        lanes.waiting = [*map(bytes, step.get("certificates", ())), *lanes.waiting, *map(bytes, step.get("items", ()))]
        lanes.act()
        sizes = [sorted(map(len, decode_payload(batch.payload))) for batch in list(disk.batches.values())[before:]]
        results.append(
            {"batches": sizes, "accepted": sum(map(len, sizes)), "unfinalized": len(lanes.own.chain), "exceeded": []}
        )
    return results


def _list_batching() -> Iterator[Case]:
    def case(
        name: str, rules: str, *steps: Json, validators: int = 4, is_negative: bool = False, **parameters: int
    ) -> Case:
        return Case(name, rules, {"validators": validators, "parameters": parameters, "steps": steps}, is_negative)

    small = {"items": [10]}
    yield case("No batch is created without items", "L1", {"items": []}, is_negative=True)
    yield case("The first item forms a batch at once", "L1", small)
    yield case(
        "Waiting items close a batch at once when they reach the target",
        "L1 O5.1",
        {"items": [10]},
        {"items": [600]},
        {"items": [400]},
        {"items": [10]},
        {"time": DEFAULTS.batch_interval_ms - 1},
        {"time": DEFAULTS.batch_interval_ms},
        batch_target_bytes=1_000,
    )
    yield case(
        "Of large items, a batch takes as many as fit, and the next one the rest",
        "L1 X7.2",
        {"items": [30_000] * 3},
        {"time": DEFAULTS.batch_interval_ms},
        max_batch_bytes=LOWEST_BATCH_LIMIT,
        batch_target_bytes=LOWEST_BATCH_LIMIT,
    )
    yield case(
        "No batch of items is created until a quorum has confirmed the lane",
        "D3b.1",
        {"items": [10], "is_unconfirmed": True},
        {},
        is_negative=True,
    )
    yield case(
        "No queue of items exceeds its bound while the window is full",
        "L1c.1 I11.1",
        small,
        # These items exceed the 4 MiB of the table `own_lane_waiting_bytes`.
        {"items": [65_000] * 72},
        {"time": 1_000},
        is_negative=True,
        lane_window=1,
    )
    yield case(
        "Items wait only while an earlier batch is unfinalized", "L1", small, small, {"delivered": 1}, {"delivered": 2}
    )
    yield case(
        "Each new certificate precedes the queued items",
        "A14h.6",
        {"items": [60_000] * 4},
        *({"certificates": [20_000], "delivered": position} for position in (1, 2, 3)),
        max_batch_bytes=LOWEST_BATCH_LIMIT,
        lane_window=1,
    )
    yield case(
        "Certificates that arrive together all precede the queued items",
        "A14h.6",
        {"certificates": [20_000], "items": [60_000] * 2},
        {"certificates": [10_000] * 3, "delivered": 1},
        max_batch_bytes=LOWEST_BATCH_LIMIT,
        lane_window=1,
    )
    # The payload's framing takes 13 bytes, and the share of each of 128 lanes is 512 KiB.
    outcomes_by_spare_bytes = {
        0: "No batch is created while undelivered ones fill half",
        1: "A batch is created if undelivered ones fill a byte less than half",
    }
    for spare, outcome in outcomes_by_spare_bytes.items():
        # With the framing and `BATCH_OVERHEAD_BYTES`, these items take 256 KiB less the spare bytes.
        large = {"items": [65_276] * 3 + [65_279 - spare]}
        yield case(
            f"{outcome} of the share",
            "L1c.2",
            large,
            small,
            {"time": DEFAULTS.batch_interval_ms},
            {"delivered": 1},
            validators=128,
            is_negative=spare == 0,
        )
        yield case(
            f"{outcome} of the share after a restart",
            "L1c.2",
            large,
            {"restart": True, "time": DEFAULTS.batch_interval_ms},
            small,
            validators=128,
            is_negative=spare == 0,
        )


HANDLERS = [
    Handler(
        "timeout_backoff",
        """Return {timeouts_ms} for a committee of equal `validators` with the default parameters (T1, T6). Each element
        of `finalizations` is [count, nullified, latency_ms]: `count` finalizations, each after the validator has voted
        to nullify `nullified` views. An unknown latency is null. After each element, the result has the timeout of a
        view that follows `unfinalized` unfinalized ones.""",
        _run_backoff,
        _list_backoffs,
    ),
    Handler(
        "lane_penalties",
        """Return {remaining_blocks}: after each of the `reports`, for how many more blocks a lane is penalized (L8).
        A report is [finalized height, peer], and the peer is null if the lane was late locally. The committee has
        `validators` of equal power.""",
        _run_penalties,
        _list_penalties,
        choice=Choice.PROPOSALS,
    ),
    Handler(
        "batch_creation",
        """Run the lane of one of the equal `validators` through `steps` (L1, L2). `parameters` replace the defaults.
        A step does any of these, in this order: the clock jumps to `time`; a block that orders the lane up to the
        position `delivered` is finalized and delivered; the validator performs a `restart`; `items` of these sizes
        become ready for the lane; the validator is about to propose, and holds executor `certificates` of these sizes.
        A quorum has confirmed the lane (D3b) unless the step `is_unconfirmed`. The validator then creates the batches
        that are due.
        The result of each step is {batches, accepted, unfinalized, exceeded}: the sorted item sizes of each new batch,
        the number of newly accepted items (O5), the number of unfinalized batches, and the tables that exceed their
        bounds (I11).""",
        _run_batching,
        _list_batching,
        choice=Choice.MEMPOOL,
    ),
]

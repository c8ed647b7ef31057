"""Draws for the handlers that compute a function of a few values."""

from dataclasses import replace

from sequencer_spec import pvss
from sequencer_spec.claims import Claim, ClaimKind
from sequencer_spec.draws.committees import draw_powers, draw_signers
from sequencer_spec.draws.corruption import corrupt
from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.encoding import U32_MAX, U64_MAX
from sequencer_spec.generators import inbox
from sequencer_spec.generators.case import Json, to_hex
from sequencer_spec.generators.samples import SMALL_GENESIS, fill, get_decryption_key, get_encryption_key, to_wire
from sequencer_spec.types.block import FLAG_CLOSING, FLAG_LAGGING, BlockHeader, Tip
from sequencer_spec.types.committee import Committee, Validator
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE


def draw_thresholds(rng: Sampler) -> Json:
    """Draw signers that hold about one third or two thirds of the power."""
    powers = draw_powers(rng, rng.integer(1, MAX_COMMITTEE_SIZE))
    committee = Committee(0, tuple(Validator("", b"", power) for power in powers), b"")
    signers = draw_signers(rng, committee, failure_rate=0.5)
    if rng.chance(0.5):
        signers = [index for index in range(len(powers)) if index not in signers]
    return {"powers": powers, "signers": signers}


def draw_leader_schedule(rng: Sampler) -> Json:
    """Draw a committee and views of any magnitude."""
    powers = draw_powers(rng, rng.integer(1, 40))
    views = [str(rng.integer(1, U64_MAX)) for _ in rng.parts(40)]
    return {"powers": powers, "seed": to_hex(rng.randbytes(32)), "views": views}


def _draw_headers(rng: Sampler, max_advance: int, parent_time_ms: int, time_ms: int) -> Json:
    """Return a header and its parent, between which each lane advances by up to `max_advance` batches."""
    before = [rng.integer(0, 2**40)]
    for _ in rng.parts(rng.integer(0, MAX_COMMITTEE_SIZE - 1)):
        before.append(rng.integer(0, 300))
    after = [position + rng.integer(0, max_advance) for position in before]
    view = rng.integer(1, 2**62)
    parent = BlockHeader(
        epoch=rng.integer(0, 2**32),
        view=view,
        height=rng.integer(1, 2**40),
        parent_view=view - 1,
        parent_digest=rng.randbytes(32),
        time_ms=parent_time_ms,
        flags=0,
        cut=tuple(Tip(position, position.to_bytes(32)) for position in before),
    )
    header = replace(
        parent,
        view=view + rng.integer(1, 50),
        height=parent.height + 1,
        parent_view=view,
        parent_digest=parent.digest,
        time_ms=time_ms,
        flags=rng.choice((0, 0, FLAG_CLOSING, FLAG_LAGGING)),
        cut=tuple(Tip(position, position.to_bytes(32)) for position in after),
    )
    return {"parent": to_wire(parent), "header": to_wire(header)}


def draw_batch_order(rng: Sampler) -> Json:
    """Draw a block whose lanes advance unevenly."""
    seed = rng.randbytes(32)
    headers = _draw_headers(rng, max_advance=rng.integer(1, 16), parent_time_ms=1, time_ms=2)
    return {"seed": to_hex(seed), **headers}


def draw_signed_height(rng: Sampler) -> Json:
    """Draw a block that is usually empty, and close to the end of a commitment interval."""
    interval_ms = rng.integer(1, 3_600_000)
    interval_start_ms = interval_ms * rng.integer(4, 2**30)
    offset_ms = rng.choice((0, rng.randrange(interval_ms)))
    time_ms = rng.near(interval_start_ms + offset_ms)
    max_advance = 1 if rng.chance(0.2) else 0
    parent_time_ms = time_ms - rng.integer(1, interval_ms + 1)
    headers = _draw_headers(rng, max_advance, parent_time_ms, time_ms)
    return {**headers, "has_outcomes": rng.chance(0.1), "commitment_interval_ms": interval_ms}


def draw_lane_throttling(rng: Sampler, *, has_extensions: bool = False) -> Json:
    """Draw useful and useless items around the window in which they count."""
    lanes = rng.randint(1, 5)
    lag = rng.integer(1, 64)
    parent_height = lag + rng.randint(2, 150)
    end = parent_height - lag
    in_core = {
        1: ("EXPIRED", "SEQUENCE_GAP", "SEQUENCE_USED", "UNFUNDED", "UNDERPRICED", "PENDING_FULL"),
        2: ("STALE", "DUPLICATE", "RESERVE"),
        4: ("STALE",),
        6: ("SEQUENCE_GAP", "SEQUENCE_USED"),
    }
    with_extensions = {
        1: ("EXPIRED", "SEQUENCE_GAP", "SEQUENCE_USED", "UNFUNDED", "UNDERPRICED", "PENDING_FULL", "GAS_FULL"),
        2: ("STALE", "DUPLICATE", "UNBONDED"),
        4: ("STALE",),
        6: ("DECRYPTION_FULL", "GAS_FULL", "SEQUENCE_GAP", "SEQUENCE_USED"),
        7: ("SEQUENCE_USED", "GAS_FULL", "UNDERPRICED", "CONDITION_FAILED"),
        8: ("STALE", "BAD_SIGNATURE"),
        9: ("STALE", "DUPLICATE"),
        10: ("STALE", "UNBONDED"),
    }
    rejections_by_kind = with_extensions if has_extensions else in_core
    items: list[Json] = []
    for _ in rng.parts(rng.integer(1, 16)):
        kind = rng.choice(list(rejections_by_kind))
        rejection = rng.choice(rejections_by_kind[kind]) if rng.chance(0.5) else None
        height = max(1, rng.near(end - rng.choice((0, 63, rng.randrange(64)))))
        count = rng.integer(1, 4 if rejection else 30)
        lane = rng.randrange(lanes)
        items.append({"height": height, "lane": lane, "kind": kind, "rejection": rejection, "count": count})
    items.sort(key=lambda item: item["height"])
    return {"lanes": lanes, "parent_height": parent_height, "max_delivery_lag": lag, "items": items}


def draw_state_price(rng: Sampler) -> Json:
    """Draw a quota and a growth that reach every price up to the highest."""
    rollup = replace(SMALL_GENESIS.rollups[0], id=rng.integer(1, U32_MAX), state_quota=rng.integer(1, 1 << 40))
    parameters = Parameters(max_price_exponent=rng.randint(0, 22)) if rng.option(0.3) else Parameters()
    return {
        "genesis": to_wire(replace(SMALL_GENESIS, rollups=(rollup,), parameters=parameters)),
        "rollup": rollup.id,
        "bytes": rollup.state_quota // 16 + rng.randint(0, 26 << 19),
        "elapsed_ms": rng.integer(1, 10**8) if rng.option(0.8) else 0,
    }


def draw_merkle_list(rng: Sampler) -> Json:
    """Draw a list, whose short elements often repeat."""
    return {"elements": [to_hex(rng.randbytes(rng.integer(0, 70))) for _ in rng.parts(rng.integer(0, 70))]}


def draw_state_tree(rng: Sampler) -> Json:
    """Draw a state, and a key that may be absent."""
    state = {}
    for _ in rng.parts(rng.integer(0, 300)):
        key = "".join(rng.choices("aB9/-_.:", k=rng.integer(1, 128)))
        number = rng.integer(1, U64_MAX)
        data = rng.randbytes(rng.integer(1, 300))
        state[key] = rng.choice((str(number), to_hex(data)))
    if state and rng.chance(0.6):
        proven_key = rng.choice(list(state))
    else:
        proven_key = f"kv/{rng.randrange(99)}"
    return {"state": state, "key": proven_key}


def _draw_updates(rng: Sampler, size: int) -> list[dict[int, int]]:
    """Return writes to the keys below `size`. Some updates mostly add keys, and others mostly delete them with 0."""
    updates = []
    for _ in rng.parts(rng.randint(2, 8)):
        deletion_rate = rng.choice((0, 0.5, 0.95))
        keys = rng.subset(range(size), rng.random())
        updates.append({key: 0 if rng.chance(deletion_rate) else rng.integer(1, 2**52) for key in keys})
    return updates


def draw_state_tree_updates(rng: Sampler) -> Json:
    """Draw a state that grows and shrinks."""
    prefix = f"kv/{rng.getrandbits(16)}/"
    updates = _draw_updates(rng, rng.integer(8, 300))
    return {"updates": [{f"{prefix}{key}": value for key, value in update.items()} for update in updates]}


def draw_sum_tree_updates(rng: Sampler) -> Json:
    """Draw claims that are added, changed and removed."""
    claims = [
        Claim(rng.choice(list(ClaimKind)), rng.randbytes(32), rng.randbytes(20), 1) for _ in range(rng.integer(8, 200))
    ]
    present: set[int] = set()
    updates = []
    for update in _draw_updates(rng, len(claims)):
        changes = []
        for index, amount in update.items():
            encoded = replace(claims[index], amount=amount).to_bytes()
            if amount:
                present.add(index)
                changes.append(to_hex(encoded))
            elif index in present:
                present.remove(index)
                changes.append(to_hex(encoded[:-16]))  # A claim without its amount is a removal.
        updates.append(changes)
    return {"updates": updates}


def draw_inbox_ranges(rng: Sampler) -> Json:
    """Draw the entries of an L1 block, which reach each limit of a range."""
    entries = []
    for _ in rng.parts(rng.randint(1, 6)):
        forced = inbox.force(rng.randbytes(1))
        entry = rng.choice((forced, forced, inbox.deposit(1, rng.randbytes(32), 5), inbox.checkpoint(1, 2)))
        if entry is forced:
            length = rng.choice((4_096, rng.randint(22, 4_117)))
            count = rng.integer(1, 20)
        else:
            length = len(entry)
            count = rng.integer(1, 70)
        entries.append({"bytes": to_hex(entry), "length": length, "count": count})
    return {
        "genesis_hash": to_hex(rng.randbytes(32)),
        "epoch": str(rng.integer(0, U64_MAX)),
        "first_index": str(rng.integer(0, 2**63)),
        "previous_hash": to_hex(rng.randbytes(32)),
        "entries": entries,
    }


def draw_share_allocation(rng: Sampler) -> Json:
    """Draw a committee of any size and powers."""
    powers = draw_powers(rng, rng.integer(1, MAX_COMMITTEE_SIZE))
    return {"powers": powers, "keys": [to_hex(get_encryption_key(index)) for index in range(3)]}


def draw_pvss_decryption(rng: Sampler) -> Json:
    """Draw a ciphertext and about a threshold of its shares, in any order."""
    count = rng.integer(1, 10)
    threshold = rng.randint(1, count)
    recipients = pvss.Recipients(keys=tuple(map(get_encryption_key, range(count))), threshold=threshold)
    label = rng.randbytes(32)
    encoded = pvss.encrypt(rng.randbytes(rng.integer(0, 600)), label, recipients, rng.randbytes(32))
    ciphertext = pvss.verify_ciphertext(encoded, label, recipients)
    shares = []
    for index in rng.sample(range(count), min(count, rng.near(threshold))):
        share = pvss.create_share(ciphertext, index, get_decryption_key(index))
        if rng.option(0.05):
            share = corrupt(rng, share)
        shares.append({"index": index, "share": to_hex(share)})
    keys = [to_hex(key) for key in recipients.keys]
    return {
        "keys": keys,
        "threshold": threshold,
        "label": to_hex(label),
        "ciphertext": to_hex(encoded),
        "shares": shares,
    }


def draw_validity_statement(rng: Sampler) -> Json:
    """Draw payments among a few accounts, with amounts that are often close to a balance."""
    accounts = [f"balance/usd/{fill(number).hex()}" for number in rng.sample(range(256), 5)]
    unit = rng.integer(2, 2**55)
    state = {account: str(unit * rng.randint(1, 2)) for account in rng.subset(accounts, 0.5)}
    steps = []
    for _ in rng.parts(rng.integer(1, 8)):
        payer, recipient = rng.sample([None, *accounts, accounts[0]], 2)
        steps.append({"payer": payer, "recipient": recipient, "amount": str(rng.near(unit))})
    return {"network_id": to_hex(rng.randbytes(32)), "rollup": rng.integer(1, U32_MAX), "state": state, "steps": steps}

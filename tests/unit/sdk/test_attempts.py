"""When a call makes another attempt, with scripted outcomes."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest
import trio

from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import Bundle, HeightWindow, Leg, Operation, OutputReference, TimeWindow
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.parameters import Parameters
from sequencer.sdk.errors import NotFinalError, RejectedError, UnreachableError
from sequencer.sdk.sending.journal import JournalEntry, PaymentJournal, Signed, read_journal
from sequencer.sdk.sending.signing_again import Attempts, SignedAttempt
from tests.support.waiting import pass_virtual_time

IDS = [bytes([number]) * 32 for number in range(5)]
ROLLUPS = [SimpleNamespace(id=1, vm="amm", plugin=None), SimpleNamespace(id=2, vm="own", plugin=object())]
GENESIS = SimpleNamespace(parameters=Parameters(), rollups=ROLLUPS)


def make_bundle(*conditions, deps=(), no_wait=False, rollup=1, operations=(), entries=()):
    leg = Leg(rollup, bytes(32), conditions, operations, None, entries)
    return Bundle(bytes(32), bytes(32), 0, 0, 0, 0, deps, (leg,), no_wait)


def make_call(name, *arguments, rollup=1):
    return make_bundle(rollup=rollup, operations=(Operation(name, arguments),))


BUNDLE = make_bundle()
FEE = 2 * compute_fee(BUNDLE, GENESIS.parameters)


@dataclass
class Receipt:
    bundle_id: bytes
    reason: str
    fee: int = FEE
    decided_height: int = 7
    time_ms: int = 0
    earlier_attempts: tuple = ()


async def run(
    script, bundle=BUNDLE, seconds=60, entry=None, max_price=None, on_sent=lambda: None, limit=None, role="validator"
):
    """End each attempt after ten seconds with the next reason or error. Return the receipt, and each one's limits."""
    attempts = Attempts(GENESIS, seconds, limit, entry, max_price)
    limits = []

    async def get_status(method, parameters):
        if role is None:
            raise UnreachableError("the node is gone")
        return SimpleNamespace(role=role)

    async def sign(terms, resources):
        if script[len(limits)] is None:
            await trio.sleep_forever()
        limits.append((terms.seconds, terms.max_price))
        node = SimpleNamespace(request=get_status)
        return SignedAttempt(
            SimpleNamespace(deadline=trio.current_time() + terms.seconds, recipient=node), bundle, send
        )

    async def send():
        outcome = script[len(limits) - 1]
        if entry is not None:
            entry.record(Signed(IDS[len(limits)], b""))
        on_sent()
        await pass_virtual_time(10)
        if isinstance(outcome, Exception):
            raise outcome
        return Receipt(IDS[len(limits)], outcome)

    return await attempts.run(sign), limits


async def test_three_attempts_share_the_time_and_the_price_and_are_recorded_first(autojump_clock, tmp_path):
    path = tmp_path / "journal.json"
    stored = []

    def read():
        contents = read_journal(path)
        stored.append((contents.actions["send"][0].id, len(contents.earlier_attempts.get("send", ()))))

    with PaymentJournal.open(path) as journal:
        receipt, limits = await run(["TIMEOUT"] * 4, entry=JournalEntry(journal, "send"), max_price=10, on_sent=read)
    assert limits == [(60, 10), (50, 8), (40, 6)]
    assert [(attempt.bundle_id, attempt.fee) for attempt in receipt.earlier_attempts] == [(IDS[1], FEE), (IDS[2], FEE)]
    assert stored == [(IDS[1], 0), (IDS[2], 1), (IDS[3], 2)]
    assert not path.exists()


@pytest.mark.parametrize(
    ("reason", "options"),
    [
        ("", {}),
        ("TIMEOUT:gamma", {}),
        ("TIMEOUT", {"seconds": 14}),
        ("TIMEOUT", {"max_price": 2}),
        ("TIMEOUT", {"bundle": None}),
        ("TIMEOUT", {"bundle": make_bundle(no_wait=True)}),
        ("TIMEOUT", {"bundle": make_bundle(deps=(bytes(32),))}),
        ("TIMEOUT", {"bundle": make_bundle(HeightWindow(0, 7))}),
        ("TIMEOUT", {"bundle": make_bundle(TimeWindow(0, 1))}),
    ],
)
async def test_there_is_only_one_attempt(autojump_clock, reason, options):
    receipt, limits = await run([reason, ""], **options)
    assert (receipt.reason, receipt.earlier_attempts, len(limits)) == (reason, (), 1)


SWAP = make_call("swap", "gold", "silver", 9, 1)


@pytest.mark.parametrize(
    ("bundle", "options", "count"),
    [
        (make_call("transfer", "gold", bytes(32), 9), {}, 3),
        (make_call("mint", "gold", bytes(32), OutputReference(0, "amount")), {}, 3),
        (make_call("pay", bytes(32), 9, rollup=0), {}, 3),
        (make_call("transfer", "gold", bytes(32), OutputReference(0, "balance")), {}, 1),
        (make_call("transfer", "gold", bytes(32), 9, rollup=2), {}, 1),
        (make_call("transfer", "gold", bytes(32), 9, rollup=3), {}, 1),
        (make_bundle(entries=(b"a transaction",)), {}, 1),
        (SWAP, {}, 1),
        (SWAP, {"role": "observer"}, 1),
        (SWAP, {"role": None}, 1),
        (SWAP, {"role": "executor"}, 3),
        (SWAP, {"role": "full"}, 3),
        (SWAP, {"limit": 4}, 4),
        (BUNDLE, {"limit": 1, "role": "full"}, 1),
    ],
)
async def test_a_private_trade_is_repeated_only_on_request(autojump_clock, bundle, options, count):
    receipt, limits = await run(["TIMEOUT"] * 5, bundle, **options)
    assert (len(limits), len(receipt.earlier_attempts)) == (count, count - 1)


@pytest.mark.parametrize("limit", [0, True, 1.5])
def test_an_invalid_number_of_attempts_is_refused(limit):
    with pytest.raises(LocalError, match=r"^attempts:"):
        Attempts(GENESIS, 60, limit)


async def test_an_attempt_that_is_not_signed_in_time_leaves_the_abort(autojump_clock):
    receipt, _ = await run(["TIMEOUT", None])
    assert (receipt.bundle_id, receipt.earlier_attempts) == (IDS[1], ())


@pytest.mark.parametrize("error", [NotFinalError(IDS[2], "is not final"), RejectedError(0, "underpriced", {})])
async def test_an_attempt_that_a_node_has_seen_is_an_error_with_the_earlier_ones(autojump_clock, error):
    with pytest.raises(type(error)) as raised:
        await run(["TIMEOUT", error])
    assert [attempt.bundle_id for attempt in raised.value.earlier_attempts] == [IDS[1]]

"""The default prices of bytes, work and state growth, and the limit on the state's size (A17, A28)."""

from dataclasses import replace

import pytest

from sequencer.protocol.items.bundle import AtLeast, BundleHeader, Leg, NonceIs, Operation, OutputReference
from sequencer.protocol.items.fees import DELIVERY_BYTES, NONCE_KEY_BYTES, compute_fee
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.state.journal import measure_entry
from tests.support.core.execution import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    FEE_BALANCE,
    GAMMA,
    UNFUNDED_ACCOUNT,
    make_leg,
    set_key,
    transfer,
)
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS, ExternalHarness, write_leg, yes_verdict
from tests.support.core.reference import ComparedHarness

PRICES = Parameters()
GENESIS = replace(EXTERNAL_GENESIS, parameters=PRICES)
SEND = make_leg(ALPHA, Operation("send", (BETA, "USD", UNFUNDED_ACCOUNT, 1)))


def make_chain(room: int = 1 << 20, fee_balance: int = FEE_BALANCE) -> ComparedHarness:
    """Return a chain on which Alice has opened a nonce key and each namespace has `room` bytes left."""
    genesis = replace(GENESIS, fee_balances=((ALICE, fee_balance),))
    get_size = ExternalHarness(genesis).engine.state.system.get_state_bytes
    rollups = tuple(replace(each, state_quota=get_size(each.id) + room) for each in genesis.rollups)
    parameters = replace(PRICES, system_state_quota=get_size(0) + NONCE_KEY_BYTES + room)
    chain = ComparedHarness(replace(genesis, rollups=rollups, parameters=parameters))
    chain.run(chain.bundle(make_leg(ALPHA)))
    return chain


def run(chain: ExternalHarness, *legs: Leg, nonce_key: int = 0) -> tuple[str, int]:
    """Execute a bundle, check that a dry run predicted it, and return its reason and fee."""
    bundle = chain.bundle(*legs, nonce_key=nonce_key)
    predicted = chain.engine.predictor.dry_run(bundle)
    (result,) = chain.run(bundle).results
    assert (predicted.reason, predicted.fee) == (result.reason, result.fee)
    return result.reason, result.fee


def test_A28_new_entries_pay_for_state_and_overwrites_only_for_their_bytes() -> None:
    chain = make_chain()
    leg = make_leg(GAMMA, *(set_key(f"kv/{i:02}", bytes(1_024)) for i in range(62)))
    first = run(chain, leg)[1]
    second = run(chain, leg)[1]
    assert first - second == 100 * 62 * (32 + 5 + 1_024)
    assert second > 62 * 1_024


@pytest.mark.parametrize(("to", "nonce_key", "size"), [(UNFUNDED_ACCOUNT, 0, 108), (BOB, 1, NONCE_KEY_BYTES)])
def test_A28_new_balance_or_nonce_key_is_paid_for_once(to: bytes, nonce_key: int, size: int) -> None:
    chain = make_chain()
    leg = make_leg(ALPHA, transfer(to, 1))
    assert run(chain, leg, nonce_key=nonce_key)[1] - run(chain, leg, nonce_key=nonce_key)[1] == 100 * size


def test_O8_header_check_includes_the_price_of_a_new_nonce_key() -> None:
    chain = make_chain(fee_balance=20_000)
    used, new = (BundleHeader(chain.genesis.network_id, ALICE, *place, 0, 2**40) for place in ((0, 1), (1, 0)))
    assert chain.engine.admission.check_header(used, 250, 0) is None
    rejection = chain.engine.admission.check_header(new, 250, 0)
    assert rejection is not None
    assert rejection.reason == "UNFUNDED"


def test_A17_references_and_conditions_cost_more_than_their_bytes() -> None:
    chain = make_chain()
    check = Operation("require_at_least", (OutputReference(0, "amount"),) * 8)
    checks = make_leg(ALPHA, *[check] * 4, conditions=(AtLeast("kv/a", 0),) * 4)
    bundle = chain.bundle(make_leg(ALPHA, transfer(BOB, 1)), checks)
    assert chain.run(bundle).results[0].fee == 1_000 + bundle.size + 4 * 250


def test_A28_paying_the_whole_fee_balance_to_oneself_creates_no_state() -> None:
    chain = make_chain()
    fee = compute_fee(chain.make_bundle(make_leg(0, Operation("pay", (ALICE, FEE_BALANCE))), sequence=1), PRICES)
    assert run(
        chain, make_leg(0, Operation("pay", (ALICE, chain.engine.state.system.get_fee_balance(ALICE) - fee)))
    ) == ("", fee)


def test_A28c_legs_on_an_external_rollup_need_no_state_deposit() -> None:
    chain = make_chain(fee_balance=15_000)
    bundle = chain.bundle(make_leg(DELTA, transfer(BOB, 1)))
    chain.run(bundle, yes_verdict(bundle))
    assert chain.get_reasons() == ["COMMIT"]


@pytest.mark.parametrize(
    "leg",
    [
        make_leg(GAMMA, set_key("kv/".ljust(128, "k"), bytes(1_024))),
        make_leg(ALPHA, conditions=(NonceIs(ALICE, 0),)),
    ],
)
def test_A28c_deposit_covers_the_state_fee(leg: Leg) -> None:
    chain = ComparedHarness(replace(GENESIS, parameters=(prices := replace(PRICES, fee_base=0))))
    bundle = chain.bundle(write_leg(DELTA), leg)
    block = chain.run(bundle, yes_verdict(bundle))
    assert compute_fee(bundle, prices) < block.decisions[0].fee <= block.results[0].fee


def test_A28_full_state_refuses_growth_but_allows_transfers_and_deletions() -> None:
    chain = make_chain(room=36)
    second = make_leg(GAMMA, set_key("kv/b"))
    legs = make_leg(GAMMA, set_key("kv/a")), second, make_leg(ALPHA, transfer(BOB, 1))
    assert [run(chain, leg)[0] for leg in legs] == ["", "STATE_FULL", ""]
    assert [run(chain, leg)[0] for leg in (make_leg(GAMMA, set_key("kv/a", 0)), second)] == ["", ""]
    assert run(chain, make_leg(ALPHA), nonce_key=1) == run(chain, SEND) == ("STATE_FULL", 0)
    rejection = chain.engine.admission.check_admission(chain.bundle(make_leg(ALPHA), nonce_key=2), 9, 0, 0)
    assert rejection is not None
    assert rejection.reason == "STATE_FULL"


def test_A28_full_rollup_does_not_use_the_room_of_another() -> None:
    chain = make_chain(room=108)
    assert run(chain, make_leg(GAMMA, set_key("kv/a", bytes(72))))[0] == ""
    assert run(chain, make_leg(GAMMA, set_key("kv/b")))[0] == "STATE_FULL"
    assert run(chain, make_leg(ALPHA, transfer(UNFUNDED_ACCOUNT, 1)), nonce_key=1)[0] == ""


def test_A28_pending_bundles_cannot_share_the_last_free_bytes() -> None:
    chain = make_chain(room=36)
    bundles = [chain.bundle(write_leg(DELTA, key), write_leg(GAMMA, key)) for key in "ab"]
    chain.run(*bundles)
    chain.restart()
    chain.run(*map(yes_verdict, bundles))
    assert chain.get_reasons() == ["COMMIT", "STATE_FULL"]


def test_A28b_prepaid_sizes_cover_the_longest_keys() -> None:
    assert measure_entry(f"sequence/{ALICE.hex()}/15", 1) == NONCE_KEY_BYTES
    assert measure_entry(f"balance/{'a' * 16}/{ALICE.hex()}", 1) == DELIVERY_BYTES

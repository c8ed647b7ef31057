"""The log stores an early verdict as an ordinary one, if no key of its bundle can have changed since (A49e, A9f)."""

import pytest

from sequencer.execution.atomicity.pending_item import merge_access
from sequencer.execution.atomicity.versions import compute_early_assumption
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, VerdictList
from sequencer.protocol.items.bundle import Operation
from tests.support.core.execution import ALICE, ALPHA, BALANCE, BOB, make_leg, transfer
from tests.support.core.external_rollups import (
    DELTA,
    EPSILON,
    ExternalHarness,
    NodePair,
    certify,
    declare,
    negative_verdict,
    write_leg,
    yes_verdict,
)


def sign_early(chain, *bundles, rollup=DELTA, verdict=Verdict.YES, reason=""):
    """Return the list that an executor with the chain's current state would sign."""
    system = chain.engine.state.system.journal
    verdicts = [
        BundleVerdict(rollup, bundle.id, verdict, reason, (), compute_early_assumption(system, rollup, access))
        for bundle in bundles
        for access in [merge_access(bundle, rollup, None)]
    ]
    return VerdictList(rollup, 0, 0, 0, tuple(verdicts))


def list_results(block):
    return [result.reason or result.status.name for result in block.results]


@pytest.mark.parametrize("order", [1, -1], ids=["bundle first", "certificate first"])
def test_A9f_one_block_orders_and_commits_a_swap(order):
    chain = ExternalHarness()
    swap = chain.bundle(write_leg(ALPHA, "a"), write_leg(DELTA, "d"))
    block = chain.run(*(swap, sign_early(chain, swap))[::order])
    assert list_results(block)[::order] == ["PENDING", "COMMIT"]
    assert (chain.get_reasons(), chain.get(ALPHA, "kv/a")) == (["COMMIT"], 1)


def test_A9f_early_no_aborts_its_bundle():
    chain = ExternalHarness()
    swap = chain.bundle(write_leg(ALPHA, "a"), write_leg(DELTA, "d"))
    chain.run(swap, sign_early(chain, swap, verdict=Verdict.NO, reason="TOO_LOW@legs[1].conditions[0]"))
    assert chain.get_reasons() == ["NO:delta:TOO_LOW@legs[1].conditions[0]"]


@pytest.mark.parametrize(
    ("rival_leg", "result"),
    [
        (write_leg(DELTA, "written"), "STALE"),
        (write_leg(DELTA, "read"), "STALE"),
        (make_leg(DELTA, Operation("set", ("kv/other", 1))), "STALE"),
        (write_leg(DELTA, "other", read=["written", "read"]), "COMMIT"),
    ],
    ids=["writes its key", "writes what it reads", "declares no keys", "only reads its keys"],
)
def test_A49e_verdict_is_stale_if_a_rival_may_have_written_one_of_its_keys(rival_leg, result):
    chain = ExternalHarness()
    rival = chain.bundle(rival_leg, payer=BOB)
    bundle = chain.bundle(write_leg(DELTA, "written", read=["read"]))
    early = sign_early(chain, bundle)
    chain.run(rival, yes_verdict(rival))
    assert list_results(chain.run(bundle, early)) == ["PENDING", result]
    if result == "STALE":
        chain.run(yes_verdict(bundle))
    assert chain.get_reasons() == ["COMMIT"]


def test_A49e_verdict_on_a_bundle_without_declared_keys_is_stale_after_any_change():
    chain = ExternalHarness()
    rival = chain.bundle(write_leg(DELTA, "other"), payer=BOB)
    bundle = chain.bundle(make_leg(DELTA, transfer(BOB, 1)))
    early = sign_early(chain, bundle)
    chain.run(rival, yes_verdict(rival))
    assert list_results(chain.run(bundle, early)) == ["PENDING", "STALE"]
    assert list_results(chain.run(sign_early(chain, bundle))) == ["COMMIT"]


def test_A49e_delivery_raises_the_version_of_its_recipients_balance():
    chain = ExternalHarness()
    send = chain.bundle(make_leg(ALPHA, Operation("send", (DELTA, "USD", BOB, 5))))
    bundle = chain.bundle(make_leg(DELTA, access=declare(read=[make_balance_key("USD", BOB)])))
    early = sign_early(chain, bundle)
    chain.run(send)
    assert list_results(chain.run(bundle, early)) == ["PENDING", "STALE"]


def test_A9f_of_two_rivals_in_one_block_only_the_first_is_decided_early():
    chain = ExternalHarness()
    first, second = (chain.bundle(write_leg(DELTA, "k")) for _ in range(2))
    block = chain.run(first, second, sign_early(chain, second), sign_early(chain, first), sign_early(chain, second))
    assert list_results(block) == ["PENDING", "PENDING", "STALE", "COMMIT", "STALE"]
    assert [decision.item_id for decision in block.decisions] == [first.id]


def test_A9f_verdict_counts_once_the_ancestor_of_its_bundle_has_aborted():
    chain = ExternalHarness()
    first, second = (chain.bundle(write_leg(DELTA, "k")) for _ in range(2))
    early = sign_early(chain, second)
    assert list_results(chain.run(first, second, early))[-1] == "STALE"
    chain.run(early, negative_verdict(first))
    assert chain.get_reasons()[-1] == "COMMIT"


def test_A9f_stale_certificate_does_not_keep_a_valid_one_out_and_a_copy_is_a_duplicate():
    chain = ExternalHarness()
    rival = chain.bundle(write_leg(DELTA, "k"), payer=BOB)
    bundle = chain.bundle(write_leg(DELTA, "k"), write_leg(EPSILON, "k"))
    stale = sign_early(chain, bundle)
    chain.run(rival, yes_verdict(rival))
    valid = sign_early(chain, bundle)
    assert list_results(chain.run(stale, valid, valid, bundle)) == ["STALE", "COMMIT", "DUPLICATE", "PENDING"]


def test_A12_false_early_verdict_is_disputed_after_a_restart_from_a_snapshot_that_holds_it():
    pair = NodePair()
    access = declare(write=[make_balance_key("USD", ALICE), make_balance_key("USD", BOB)])
    bundle = pair.executor.bundle(make_leg(DELTA, transfer(BOB, BALANCE + 1), access=access), write_leg(EPSILON, "k"))
    lie = sign_early(pair.executor, bundle)
    pair.run(bundle, lie)
    pair.executor.restart()
    pair.validator.restart()
    pair.run(yes_verdict(bundle, EPSILON))
    assert pair.validator.get_reasons() == ["COMMIT"]
    assert [dispute.certificate for dispute in pair.executor.engine.state.audits.disputes] == [certify(lie)]
    assert pair.executor.engine.state.is_frozen(DELTA)

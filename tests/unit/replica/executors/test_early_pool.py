"""A validator holds early lists within a bound, and certifies those that agree at the current version (A14p, A14q)."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.items.attestation import BundleVerdict, ExecutorCertificate, Verdict
from sequencer.protocol.items.item import check_item
from sequencer.replica.executors.attestation_exchange import AttestationExchange
from sequencer.replica.executors.early_pool import EARLY_HEIGHTS, MAX_HELD_VERDICTS
from sequencer.replica.executors.early_signer import MAX_EARLY_VERDICTS, find_early_assumption
from sequencer.replica.executors.verdict_lists import MAX_SHARED_OUTPUTS, concerns_other_rollups
from sequencer.testing.byzantine.executors import invert
from tests.support.core.committee import VERIFY
from tests.support.core.executors import (
    DELTA,
    EMPTY_ASSUMPTION,
    GAMMA,
    GENESIS,
    LogHarness,
    make_list,
    put,
    sign_vote,
)


class Validator:
    """A validator's exchange of attestations, and a bundle on gamma that it is about to propose."""

    def __init__(self, *legs, has_keys=True):
        self.engine = start_engine(GENESIS)
        self.verify = Mock(wraps=VERIFY)
        self.exchange = AttestationExchange(self.verify, has_keys, None, self.engine)
        self.chain = LogHarness(self.engine)
        self.rival = self.chain.sign(put(GAMMA, "k"))
        self.signed = self.chain.sign(put(GAMMA, "k"), *legs)
        self.yes = self.make_yes(GAMMA)

    def make_yes(self, rollup):
        assumption = find_early_assumption(self.engine, self.signed.bundle, rollup)
        return BundleVerdict(rollup, self.signed.id, Verdict.YES, "", (), assumption)

    def receive(self, *votes):
        for vote in votes:
            self.exchange.on_votes([vote])

    def order(self, *bundles):
        self.exchange.on_executed(self.chain.order(*bundles))

    def certify(self, *carried):
        """Return the certificates that it would relay, after the checks that other nodes make."""
        missing = self.exchange.list_missing(carried, [self.signed.bundle])
        certificates = [check_item(each.item, self.engine.state.amended_genesis.item_rules, VERIFY) for each in missing]
        assert all(isinstance(certificate, ExecutorCertificate) for certificate in certificates)
        return certificates

    @property
    def held(self):
        return self.exchange.get_bounds()["early_verdicts"][0]


def vote(seat, *verdicts):
    return sign_vote(make_list(*verdicts, height=0), seat)


def forge(genuine):
    return replace(genuine, signature=bytes(64))


def make_unknown(verdict, count, first=0):
    return [replace(verdict, bundle_id=number.to_bytes(32)) for number in range(first, first + count)]


def test_A14p_threshold_of_different_lists_certifies_only_the_verdict_on_the_proposed_bundle():
    node = Validator()
    node.receive(vote(0, node.yes, *make_unknown(node.yes, 2)))
    assert node.certify() == []
    node.receive(vote(2, node.yes))
    (certificate,) = node.certify()
    assert (certificate.is_early, certificate.signers, certificate.verdicts) == (True, (0, 2), (node.yes,))
    assert node.certify(certificate) == []


def test_A14p_lying_seat_neither_counts_nor_blocks_the_others():
    node = Validator()
    node.receive(vote(0, invert(node.yes)), vote(1, node.yes), vote(1, node.yes))
    assert node.certify() == []
    node.receive(vote(2, node.yes))
    assert [certificate.signers for certificate in node.certify()] == [(1, 2)]


@pytest.mark.parametrize(("field", "signers"), [("group", (1, 2)), ("revision", (0, 1))])
def test_A14p_true_verdict_in_an_unusual_list_does_not_stop_the_leader(field, signers):
    node = Validator()
    unusual = sign_vote(replace(make_list(node.yes, height=0), **{field: 1}), 0)
    node.receive(unusual, vote(1, node.yes), vote(2, node.yes))
    assert [certificate.signers for certificate in node.certify()] == [signers]


def test_A14p_bundle_is_certified_on_all_of_its_rollups_or_on_none():
    node = Validator(put(DELTA, "d"))
    node.receive(vote(0, node.yes), vote(1, node.yes))
    assert node.certify() == []
    node.receive(vote(0, node.make_yes(DELTA)))
    gamma, delta = node.certify()
    assert node.certify(gamma) == [delta]


def test_A14p_verdict_is_not_certified_while_a_rival_waits_or_after_it_has_committed():
    node = Validator()
    node.receive(vote(0, node.yes), vote(1, node.yes))
    node.order(node.rival)
    assert node.certify() == []
    rival_yes = BundleVerdict(GAMMA, node.rival.id, Verdict.YES, "", (), EMPTY_ASSUMPTION)
    node.exchange.on_executed(node.chain.certify(rival_yes))
    node.receive(vote(0, node.yes), vote(1, node.yes))
    assert (node.held, node.certify()) == (2, [])


@pytest.mark.parametrize("order", [1, -1], ids=["forgery first", "forgery last"])
def test_A14q_forged_list_neither_counts_nor_displaces_the_genuine_one(order):
    node = Validator()
    node.receive(vote(0, node.yes), forge(vote(2, node.yes)))
    assert node.certify() == []
    node.receive(*[forge(vote(1, invert(node.yes))), vote(1, node.yes)][::order])
    assert [certificate.signers for certificate in node.certify()] == [(0, 1)]


def test_A14q_list_is_verified_once_and_only_when_a_bundle_needs_it():
    node = Validator()
    votes = [vote(0, node.yes), vote(1, node.yes), vote(2, *make_unknown(node.yes, 3))]
    node.receive(*votes, *votes)
    assert node.verify.call_count == 0
    for _ in range(2):
        assert len(node.certify()) == 1
        node.receive(*votes, vote(0, invert(node.yes)))
    assert node.verify.call_count == 2


def test_A14q_flood_of_lists_is_bounded_and_does_not_keep_out_a_later_list():
    node = Validator()
    for first in range(0, 2 * MAX_HELD_VERDICTS, MAX_EARLY_VERDICTS):
        node.receive(vote(2, *make_unknown(node.yes, MAX_EARLY_VERDICTS, first)))
    assert (node.held, node.verify.call_count) == (MAX_HELD_VERDICTS, 0)
    node.receive(vote(0, node.yes), vote(1, node.yes))
    assert (node.held, len(node.certify())) == (MAX_HELD_VERDICTS, 1)


def test_A14q_oversized_list_and_unknown_seat_are_not_held():
    node = Validator()
    outputs = tuple((0, f"o{number}", 1) for number in range(MAX_SHARED_OUTPUTS + 1))
    node.receive(vote(0, *make_unknown(node.yes, MAX_EARLY_VERDICTS + 1)), vote(1, replace(node.yes, outputs=outputs)))
    node.receive(vote(3, node.yes))
    assert node.held == 0


def test_A14q_verdict_is_dropped_after_its_bundles_block_or_sixteen_heights():
    node = Validator()
    node.receive(vote(0, node.yes, *make_unknown(node.yes, 1)))
    node.order(node.rival, node.signed)
    sizes = []
    for _ in range(EARLY_HEIGHTS - 1):
        sizes.append(node.held)
        node.order()
    assert (set(sizes), node.held) == ({1}, 0)


def test_A14q_follower_neither_holds_early_lists_nor_needs_them():
    node = Validator(has_keys=False)
    no = vote(0, invert(node.yes))
    node.receive(no)
    assert (node.held, node.verify.call_count) == (0, 0)
    assert not concerns_other_rollups(no.attestation)

"""While votes to finalize are withheld views pile up; what an event costs does not grow with them. # I11 F5 R1"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from sequencer.consensus.state import ConsensusState
from sequencer.consensus.view_record import ViewRecord
from sequencer.consensus.vote_signer import VoteSigner
from sequencer.types.peer_messages import MAX_HELLO_VOTES, GetCertificates
from tests.support.committee import name_digest
from tests.support.consensus import NOTARIZE, ROOT, ConsensusHarness, at, certify, make_header, sign_vote

HOURS = itertools.count(3_600_000, 3_600_000)
"""Times so far apart that every peer is asked and answered anew."""


def make_node(views: int) -> ConsensusHarness:
    """Return a validator that saw so many views notarized and none finalized."""
    node, parent = ConsensusHarness(0), ROOT
    for view in range(1, views + 1):
        parent = make_header(view, parent)
        node.core.add_headers((parent,), at(1))
        node.core.on_certificate(certify(NOTARIZE, view, parent.digest), at(1))
    node.drain()
    return node


def say_hello(node: ConsensusHarness) -> None:
    node.core.get_hello_votes()
    node.core.get_hello_certificates()


def hear_from_far_ahead(node: ConsensusHarness) -> None:
    node.core.on_vote(1, sign_vote(1, NOTARIZE, 1_000, name_digest("far")), at(next(HOURS)))


def ask_for_certificates(node: ConsensusHarness) -> None:
    node.core.on_get_certificates(3, GetCertificates(1, 2**60), at(next(HOURS)))


def notarize_next(node: ConsensusHarness) -> None:
    node.core.on_certificate(certify(NOTARIZE, node.core.view, name_digest("next")), at(2))


@pytest.mark.parametrize("act", [say_hello, hear_from_far_ahead, notarize_next, ask_for_certificates])
def test_I11_event_costs_no_more_the_more_views_are_open(
    monkeypatch: pytest.MonkeyPatch, act: Callable[[ConsensusHarness], object]
) -> None:
    """Counted in signatures and in looks at views, the second time: what was found is remembered."""
    calls: Counter[str] = Counter()

    def count(owner: type, name: str) -> None:
        inner = getattr(owner, name)

        def counted(*arguments: Any, **others: Any) -> Any:
            calls[name] += 1
            return inner(*arguments, **others)

        monkeypatch.setattr(owner, name, counted)

    nodes = [make_node(MAX_HELLO_VOTES), make_node(8 * MAX_HELLO_VOTES)]
    for owner, name in ((VoteSigner, "_sign"), (ViewRecord, "get_certificate"), (ConsensusState, "_is_decided")):
        count(owner, name)
    costs = []
    for node in nodes:
        act(node)
        calls.clear()
        act(node)
        costs.append(dict(calls))
    assert costs[0] == costs[1]

"""`Checker` judges a node by what its peers have seen, even if it is a user's program without RPC."""

import math
import shlex
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs

from sequencer.node.peers.gossip import GossipBatcher
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.testing import Checker, Devnet, ViolationError, wait_until
from sequencer.testing.behaviours import Behaviour, Broadcast, Effect, VoteKind, get_own_vote
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.tools import needs_node

pytestmark = pytest.mark.release
SOURCES = ROOT / "tests/integration/p2p/js"
WAIT_SECONDS = 60
ECHO = "return copyVote(body)"
RANDOM_BLOCK = "body[0] === NOTARIZE_KIND ? body.toSpliced(3, 1, Buffer.alloc(32, Math.random() * 256)) : body"
NULLIFY_INSTEAD_OF_NOTARIZE = "body[0] === NOTARIZE_KIND ? body.with(0, 3).with(3, Buffer.alloc(32)) : body"


def make_devnet(directory: Path, right: str, wrong: str) -> Devnet:
    """Return a devnet in which val3 is the example program, with one piece of its source replaced."""
    (directory / "node_modules").symlink_to(ROOT / "node_modules")
    source = (SOURCES / "voter.mjs").read_text()
    assert right in source
    program = directory / "voter.mjs"
    program.write_text(source.replace(right, wrong))
    return Devnet(profile="core", rollups="alpha", commands={"val3": shlex.join(["node", str(program)])})


@needs_node
@pytest.mark.parametrize(
    ("right", "wrong", "finding"),
    [
        pytest.param("'SSQ1'", "'SSQ0'", r"^Progress.* has banned val3: .*signature", id="wrong bytes"),
        pytest.param(ECHO, f"return copyVote({RANDOM_BLOCK})", r"^Agreement.* that val3 .*X1", id="two blocks"),
        pytest.param(
            ECHO, f"return copyVote({NULLIFY_INSTEAD_OF_NOTARIZE})", r"^Agreement.* that val3 .*X3", id="both votes"
        ),
    ],
)
def test_broken_program_fails_the_run_with_its_mistake(right: str, wrong: str, finding: str, tmp_path: Path) -> None:
    devnet = make_devnet(tmp_path, right, wrong)
    with pytest.raises(ViolationError, match=finding), devnet, Checker(devnet) as checker:
        wait_until(lambda: bool(checker.violations), WAIT_SECONDS, "a violation")


@needs_node
def test_program_that_is_declared_byzantine_may_equivocate(tmp_path: Path) -> None:
    with make_devnet(tmp_path, ECHO, f"return copyVote({RANDOM_BLOCK})") as devnet, Checker(devnet, byzantine=["val3"]):
        wait_until(lambda: bool(devnet.call("val0", "seq_getEvidence")), WAIT_SECONDS, "evidence")


@needs_node
def test_program_that_does_not_vote_violates_progress_once_the_quorum_needs_it(tmp_path: Path) -> None:
    devnet = make_devnet(tmp_path, ECHO, "return")
    finding = r"^Progress.* during kill val2\."
    with pytest.raises(ViolationError, match=finding), devnet, Checker(devnet, recovery_seconds=10):
        devnet.kill("val2")


@needs_node
def test_program_that_opens_no_stream_fails_with_that_reason_although_the_quorum_does_not_need_it(
    tmp_path: Path,
) -> None:
    devnet = make_devnet(tmp_path, "connection.newStream(protocol)", "new Promise(() => {})")
    finding = r"(?s)^Progress.* could connect to val3.* has not opened its data stream"
    with pytest.raises(ViolationError, match=finding), devnet, Checker(devnet, recovery_seconds=15):
        pass


@needs_node
def test_example_of_the_guide_requires_commits_that_need_the_program(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(ROOT)
    (source,) = read_blocks("conformance", "Run your own node", "python")
    exec(source, {})
    summary = capsys.readouterr().err
    assert "commits and RPC answers during kill val2" in summary
    assert "misbehaviour" not in summary


class BadSigner(Behaviour):
    """Forges its finalize votes once the executor follows the validators, and so verifies their finalizations."""

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        vote = get_own_vote(effect)
        if vote is None or vote.kind is not VoteKind.FINALIZE or vote.view < 10:
            return (effect,)
        return (Broadcast(structs.replace(vote, signature=bytes(64))),)


def test_C1_validator_that_certifies_without_a_quorum_fails_although_another_is_the_attacker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assemble = ViewRecord.assemble_certificate

    def assemble_without_recounting(record: ViewRecord, kind: VoteKind, digest: bytes, *arguments: Any) -> object:
        votes = record._votes.get((kind, digest))
        if votes is None or not votes.is_quorum():
            return None, ()
        with patch.object(type(votes), "is_quorum", return_value=True):
            return assemble(record, kind, digest, *arguments)

    monkeypatch.setattr(ViewRecord, "assemble_certificate", assemble_without_recounting)
    devnet = Devnet(byzantine={"val3": BadSigner}, time="virtual", seed=1)
    finding = r"has banned val[012]: .*a quorum needs 3"
    with pytest.raises(ViolationError, match=finding), devnet, Checker(devnet) as checker:
        wait_until(lambda: bool(checker.violations), WAIT_SECONDS, "a violation")


def test_ban_for_invalid_gossip_fails_the_run_even_after_a_restart_has_lifted_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    make_message = GossipBatcher._make_message

    def make_invalid_message(*arguments: Any) -> bytes:
        return make_message(*arguments)[:-1]

    def impose_and_lift_a_ban() -> None:
        with patch.object(GossipBatcher, "_make_message", make_invalid_message):
            wait_until(lambda: bool(devnet.read_bans("val0")), WAIT_SECONDS, "a ban")
        devnet.power_cut("val0")
        devnet.kill("gamma-0")  # It would offer the invalid messages again.

    monkeypatch.setattr("sequencer.testing.checker.follower.ACCUSATION_SECONDS", math.inf)  # Only healing reads bans.
    devnet = Devnet(validators=1, time="virtual", seed=1)
    with pytest.raises(ViolationError, match="val0 has banned gamma-0: invalid gossip"), devnet, Checker(devnet):
        impose_and_lift_a_ban()

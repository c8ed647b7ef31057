"""Cases for signing and certifying commitments (E2)."""

from collections.abc import Iterator

from sequencer_spec.consensus.certifier import Certifier
from sequencer_spec.consensus.host import Disk, Host, Record
from sequencer_spec.encoding import InvalidError, decode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.consensus.scenario import FORGED_SIGNATURE, make_genesis
from sequencer_spec.generators.consensus.steps import read_message, write_message
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote

DESCRIPTION = """
Run the part of a validator that certifies commitments (E2). It has the index `validator` in `genesis` and the Ed25519
seed `secret_key`, and starts with an empty disk. A step is {executed, is_signed_height}, in which executing the next
block yields this encoded Commitment, or {from, message}, in which a peer sends a CommitmentVote or
CommitmentCertificate as [number, body]. The output has one result per step: {votes, certified_height, is_halted, alarm,
banned}. `votes` lists the broadcast votes as {height, signature, is_logged}, where `is_logged` says that the record was
durable first. `is_halted` says whether leaders must propose their parent's cut. `banned` lists the peers banned in the
step.
"""
KIND = SignatureKind.COMMITMENT
GENESIS = make_genesis(max_delivery_lag=2, max_uncertified_commitments=3)


def _run(given: Json) -> Json:
    disk = Disk()
    results = []
    votes: list[Json] = []
    banned: list[int] = []

    def send(_: int | None, vote: object) -> None:
        assert isinstance(vote, CommitmentVote)
        is_logged = Record(KIND, vote.epoch, vote.height, vote.digest) in disk.log
        votes.append({"height": vote.height, "signature": to_hex(vote.signature), "is_logged": is_logged})

    key = from_hex(given["secret_key"])
    certifier = Certifier(Host(samples.read_genesis(given), given["validator"], key, disk, send, banned.append))
    for step in given["steps"]:
        try:
            match (
                read_message(step["message"]) if "message" in step else decode(from_hex(step["executed"]), Commitment)
            ):
                case Commitment() as commitment:
                    certifier.on_executed(commitment.height, commitment.digest, step["is_signed_height"])
                case CommitmentVote() as vote:
                    certifier.on_vote(step["from"], vote)
                case CommitmentCertificate() as certificate:
                    certifier.on_certificate(certificate)
                case _:
                    pass
        except InvalidError:
            banned.append(step["from"])
        state = {"certified_height": certifier.certified_height, "is_halted": certifier.is_halted}
        results.append({"votes": votes.copy(), **state, "alarm": disk.has_alarm, "banned": banned.copy()})
        votes.clear()
        banned.clear()
    return results


def _make_commitment(height: int, *, is_rival: bool = False) -> Commitment:
    """Return the validator's own result of a height, or a rival one with other roots."""
    roots = [samples.fill(2 if is_rival else 1)] * 4
    parent = _make_commitment(height - 1).digest if height else bytes(32)
    return Commitment(GENESIS.hash, 0, height, samples.fill(height), height, parent, GENESIS.committee.digest, *roots)


def _execute(*, height: int, is_signed_height: bool = True) -> Json:
    """Return the step in which the validator executes a block."""
    return {"executed": samples.to_wire(_make_commitment(height)), "is_signed_height": is_signed_height}


def _vote(*, peer: int, height: int = 1, is_rival: bool = False, is_forged: bool = False) -> Json:
    """Return the step in which a peer sends its vote."""
    digest = _make_commitment(height, is_rival=is_rival).digest
    signature = FORGED_SIGNATURE if is_forged else samples.sign_digest(peer, KIND, height, digest, 0, GENESIS)
    return {"from": peer, "message": write_message(CommitmentVote(0, height, digest, signature))}


def _certify(
    *, height: int, is_rival: bool = False, is_forged: bool = False, signers: tuple[int, ...] = (1, 2, 3)
) -> Json:
    """Return the step in which peer 1 sends a certificate."""
    digest = _make_commitment(height, is_rival=is_rival).digest
    bitmap, signatures = samples.sign_quorum(KIND, height, digest, signers, genesis=GENESIS)
    if is_forged:
        signatures = (*signatures[:-1], FORGED_SIGNATURE)
    return {"from": 1, "message": write_message(CommitmentCertificate(0, height, digest, bitmap, signatures))}


def _make_case(
    name: str, rules: str, *, steps: list[Json], is_negative: bool = False, choice: Choice | None = None
) -> Case:
    setup = {"genesis": samples.to_wire(GENESIS), "validator": 0, "secret_key": to_hex(samples.get_seed("v0"))}
    return Case(name, rules, setup | {"steps": steps}, is_negative, choice=choice)


def _list_cases() -> Iterator[Case]:
    yield _make_case("Without any step, a validator signs no commitment", "E2.1", steps=[])
    yield _make_case(
        "A signed height gets a vote, and two more votes certify it",
        "E2.1 E2.3 E2b.1",
        steps=[_execute(height=1), _vote(peer=1), _vote(peer=2)],
    )
    yield _make_case(
        "A signed height gets a vote although it is already certified",
        "E2.1",
        steps=[_certify(height=1), _execute(height=1)],
    )
    yield _make_case(
        "Uncertified signed heights halt the chain until a certificate",
        "E2d.1",
        steps=[_execute(height=1), _execute(height=2), _execute(height=3), _certify(height=1)],
    )
    yield _make_case(
        "A height that is not a signed height is not signed",
        "E2.1",
        steps=[_execute(height=1, is_signed_height=False), _execute(height=2)],
        is_negative=True,
    )
    yield _make_case(
        "A signed height max_delivery_lag below a certificate is not signed",
        "E2.1",
        steps=[_certify(height=3), _execute(height=1), _execute(height=2)],
        is_negative=True,
    )
    yield _make_case(
        "Votes for another digest get no second signature",
        "E2.2 E2b.2 X6.1",
        steps=[_execute(height=1), _vote(peer=1, is_rival=True), _vote(peer=2, is_rival=True)],
        is_negative=True,
    )
    yield _make_case(
        "A forged vote bans its sender",
        "E2.2",
        steps=[_execute(height=1), _vote(peer=1), _vote(peer=2, is_forged=True), _vote(peer=3)],
        is_negative=True,
    )
    yield _make_case(
        "A certificate without a quorum bans its sender",
        "E2.2",
        steps=[_execute(height=1), _certify(height=1, signers=(1, 2))],
        is_negative=True,
    )
    yield _make_case(
        "A certificate whose last signature is forged bans its sender",
        "E2.2",
        steps=[_execute(height=1), _certify(height=1, is_forged=True)],
        is_negative=True,
    )
    yield _make_case(
        "A forged vote that precedes execution does not count",
        "E2.2",
        steps=[_vote(peer=2, is_forged=True), _execute(height=1), _vote(peer=1)],
        is_negative=True,
    )
    yield _make_case(
        "A repeated vote counts once",
        "E2.2",
        steps=[_execute(height=1), _vote(peer=1), _vote(peer=1)],
        is_negative=True,
    )
    yield _make_case(
        "A certificate for another result raises the alarm",
        "E2c.1",
        steps=[_execute(height=1), _certify(height=1, is_rival=True), _execute(height=2)],
        is_negative=True,
    )
    yield _make_case(
        "A result that contradicts an earlier certificate raises the alarm",
        "E2c.1",
        steps=[_certify(height=1, is_rival=True), _execute(height=1)],
        is_negative=True,
    )


HANDLER = Handler("commitment_steps", DESCRIPTION, _run, _list_cases)

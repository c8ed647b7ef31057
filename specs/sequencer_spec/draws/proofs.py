"""Draws for the handlers that verify certificates, epoch changes and proof files."""

from collections.abc import Container
from dataclasses import replace
from typing import Any

from sequencer_spec.draws.committees import draw_powers, draw_signers
from sequencer_spec.draws.corruption import corrupt
from sequencer_spec.draws.logs.blocks import draw_log
from sequencer_spec.draws.logs.network import Feature
from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.client_checks import ANY_FILE, prove_key
from sequencer_spec.generators.epoch_changes import L1, Network, make_validator
from sequencer_spec.generators.proofs import FIRST, SYSTEM, prove_outcome
from sequencer_spec.generators.queries.answers import run_queries
from sequencer_spec.generators.samples import to_wire
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.light_client import DEVELOPMENT_TIME_MS
from sequencer_spec.proofs import CertifiedChain
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.commitment import CommitmentCertificate
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.extension import Extension
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.vote import Certificate, VoteKind


def _encode(rng: Sampler, value: object, corruption_rate: float) -> str:
    data = encode(value)
    return to_hex(corrupt(rng, data) if rng.option(corruption_rate) else data)


def _draw_genesis(rng: Sampler) -> Genesis:
    return replace(samples.SMALL_GENESIS, validators=samples.list_validators(*draw_powers(rng, rng.integer(1, 40))))


def _sign(rng: Sampler, genesis: Genesis, kind: int, number: int, digest: bytes) -> tuple[bytes, tuple[bytes, ...]]:
    signers = draw_signers(rng, genesis.committee, failure_rate=0.2)
    return samples.sign_quorum(kind, number, digest, signers, genesis=genesis)


def draw_vote_certificate(rng: Sampler) -> Json:
    """Draw votes of about a quorum of a weighted committee."""
    genesis = _draw_genesis(rng)
    kind = rng.choice(list(VoteKind))
    view = rng.integer(1, U64_MAX)
    digest = ZERO_DIGEST if kind is VoteKind.NULLIFY else rng.randbytes(32)
    certificate = Certificate(kind, 0, view, digest, *_sign(rng, genesis, kind, view, digest))
    return {"genesis": to_wire(genesis), "certificate": _encode(rng, certificate, 0.3)}


def _certify(rng: Sampler, genesis: Genesis, height: int, digest: bytes) -> CommitmentCertificate:
    return CommitmentCertificate(0, height, digest, *_sign(rng, genesis, SignatureKind.COMMITMENT, height, digest))


def draw_commitment_certificate(rng: Sampler) -> Json:
    """Draw signatures of about a quorum of a weighted committee."""
    genesis = _draw_genesis(rng)
    certificate = _certify(rng, genesis, rng.integer(1, U64_MAX), rng.randbytes(32))
    return {"genesis": to_wire(genesis), "certificate": _encode(rng, certificate, 0.3)}


def draw_proof_file(query: str, file_type: type[Any], rng: Sampler) -> Json:
    """Draw a short log, and certify its answer to a query. The file is empty if the log has no such answer."""
    log = draw_log(rng, Feature.QUERIES | Feature.MINIMAL, Feature.EXTERNAL, max_blocks=4)
    for block in log.blocks:
        block["queries"] = [asked for asked in block["queries"] if asked[0] == query]
    if log.blocks and query == "list":
        log.blocks[-1]["queries"] = [[query, namespace] for namespace in (0, *log.state.base)]
    if log.blocks and query == "inclusion":
        log.blocks[-1]["queries"] = [[query, index] for index in range(len(log.state.items))][-8:]
    answers = [decode(from_hex(answer), ANY_FILE) for answer in run_queries(log.to_input())["answers"] if answer]
    files = [answer for answer in answers if isinstance(answer, file_type)]
    if not files:
        return {"genesis": to_wire(log.genesis), "file": "0x"}
    file = rng.choice(files)
    last = file.chain.commitments[-1]
    chain = replace(file.chain, certificate=_certify(rng, log.genesis, last.height, last.digest))
    return {"genesis": to_wire(log.genesis), "file": _encode(rng, replace(file, chain=chain), 0.3)}


def draw_fork_detection(rng: Sampler) -> Json:
    """Draw state proofs of several heights and epochs, of which the last may contradict an earlier one."""
    genesis = _draw_genesis(rng)
    blocks = [(0, 6), (0, 7), (1, 7), (1, 2**40)]
    subjects = [(*rng.choice(blocks), 1) for _ in rng.parts(4)]
    subjects = [*dict.fromkeys(subjects), (*rng.choice(blocks), rng.choice((1, 2, 2)))]
    files = []
    for epoch, height, value in subjects:
        signers = tuple(draw_signers(rng, genesis.committee, failure_rate=0.03))
        files.append(to_wire(prove_key(value=value, genesis=genesis, signers=signers, epoch=epoch, height=height)))
    return {"genesis": to_wire(genesis), "files": files}


def draw_current_state(rng: Sampler) -> Json:
    """Draw state proofs in any order, of which the last has about the maximum age."""
    genesis = replace(samples.SMALL_GENESIS, time_ms=rng.near(DEVELOPMENT_TIME_MS))
    max_age_ms = rng.integer(10, 10**6)
    heights = rng.sample(range(6, 10), rng.randint(1, 3))
    times_ms = {height: genesis.time_ms + rng.near(height * max_age_ms) for height in heights}
    files = [to_wire(prove_key(genesis=genesis, height=height, time_ms=times_ms[height])) for height in heights]
    # A client whose clock is behind a verified block may use either time.
    now_ms = max(rng.near(times_ms[heights[-1]] + max_age_ms), *times_ms.values())
    return {"genesis": to_wire(genesis), "files": files, "now_ms": str(now_ms), "max_age_ms": max_age_ms}


def _draw_history(
    rng: Sampler, first_epoch: int, extensions: Container[Extension]
) -> tuple[Network, list[EpochChange]]:
    """Return a network with at most these extensions, and the ends of its first epochs."""
    time_ms = DEVELOPMENT_TIME_MS + rng.integer(0, 2**40)
    l1 = L1 if rng.option(0.3) and Extension.BRIDGE in extensions else None
    network = Network(l1, time_ms, draw_powers(rng, rng.integer(1, 9)), first_epoch)
    parameters = Parameters(epoch_ms=rng.integer(500, 2**24), unbonding_ms=rng.integer(2**16, 2**40))
    allowed = () if rng.option(0.2) or Extension.STAKING not in extensions else None
    network.genesis = replace(network.genesis, parameters=parameters, allowed_validators=allowed)
    network.committees = network.genesis.committees
    changes: list[EpochChange] = []
    for _ in rng.parts(rng.randint(1, 5)):
        epoch = first_epoch + len(changes)
        powers = draw_powers(rng, rng.integer(1, 9))
        indices = sorted(rng.sample(range(12), len(powers)))
        members = [make_validator(index, power) for index, power in zip(indices, powers, strict=True)]
        if Extension.STAKING not in extensions:
            members = list(network.genesis.committee.validators)
        network.committees[epoch + 2] = make_committee(network.genesis.hash, epoch + 2, members)
        time_ms += parameters.epoch_ms + rng.integer(0, 2 * parameters.epoch_ms)
        signers = draw_signers(rng, network.committees[epoch], failure_rate=0.04)
        change = network.end(epoch, signers, time_ms=time_ms)
        if network.genesis.l1 is not None:
            l1_signers = draw_signers(rng, network.committees[epoch], failure_rate=0.08)
            change = network.sign_for_l1(change, l1_signers)
        changes.append(change)
    return network, changes


def draw_epoch_change(extensions: Container[Extension], rng: Sampler) -> Json:
    """Draw the ends of several epochs."""
    network, changes = _draw_history(rng, first_epoch=0, extensions=extensions)
    return {"genesis": to_wire(network.genesis), "changes": [_encode(rng, change, 0.1) for change in changes]}


def draw_light_client(extensions: Container[Extension], rng: Sampler) -> Json:
    """Draw a history and a receipt, at a height and a time that are close to the limits of some epoch."""
    first_epoch = rng.choice((0, 0, 1, 7)) if Extension.UPGRADES in extensions else 0
    network, changes = _draw_history(rng, first_epoch, extensions)
    genesis = network.genesis
    trust = None
    if changes and rng.option(0.5):
        changes = changes[rng.randrange(len(changes)) :]
        trust = {"epoch": changes[0].commitment.epoch, "digest": to_hex(changes[0].commitment.digest)}
    known_epochs = [change.commitment.epoch + 1 for change in changes]
    committee = network.committees[rng.choice([*network.committees, *known_epochs * 3])]
    commitment = replace(
        FIRST,
        genesis_hash=genesis.hash,
        epoch=committee.epoch,
        height=max(1, 10 * committee.epoch + rng.choice((0, 1, 5, 5, 5, 9, 10, 11))),
        validators_hash=committee.digest,
    )
    signers = draw_signers(rng, committee, failure_rate=0.1)
    certificate = network.certify(commitment, committee.epoch, signers, committee)
    receipt = replace(prove_outcome(SYSTEM), chain=CertifiedChain((commitment,), certificate))
    start_ms = changes[0].commitment.time_ms if trust and rng.chance(0.8) else genesis.time_ms
    end_ms = start_ms + rng.choice((0, 1, 1, 1, 2)) * genesis.parameters.epoch_ms
    now_ms = end_ms + genesis.parameters.unbonding_ms * 2 // 3 - rng.choice((0, 1, 1, rng.integer(1, 2**15)))
    return {**network.give(*changes), "trust": trust, "now_ms": str(now_ms), "receipt": to_wire(receipt)}

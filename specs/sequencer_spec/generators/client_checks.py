"""Vectors for the checks that a client applies to proofs that are valid by themselves."""

from dataclasses import replace
from itertools import combinations
from typing import Any

from sequencer_spec import client_checks, proofs
from sequencer_spec.encoding import decode, encode
from sequencer_spec.generators import claims, samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.light_client import EPOCH_MS, START_MS, History
from sequencer_spec.generators.proofs import EVM_BUNDLE, FIRST, get_sample_file, prove_layout, prove_outcome
from sequencer_spec.generators.samples import ALICE, ALPHA, BOB, GENESIS, SMALL_GENESIS, fill, to_wire
from sequencer_spec.generators.variants import Rows, name_positions, put
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.light_client import LightClient
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.proofs import CertifiedChain, KeyProof, StateProof, verify_file
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.state_tree import TreeProof, compute_state_root
from sequencer_spec.types.attestation import HeartbeatAttestation
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, ExecutionEntry
from sequencer_spec.types.committee import Validators, make_committee
from sequencer_spec.types.directory import DirectoryEntry
from sequencer_spec.types.epoch_change import EpochChange
from sequencer_spec.types.genesis import Genesis

ANY_FILE = (
    StateProof
    | proofs.Receipt
    | proofs.InclusionProof
    | proofs.EffectsProof
    | proofs.ListProof
    | proofs.AbsenceProof
    | proofs.CertificateFile
    | proofs.SolvencyProof
)


def prove_key(
    namespace: int = ALPHA,
    key: str = "kv/a",
    value: int | bytes | None = 1,
    genesis: Genesis = SMALL_GENESIS,
    signers: tuple[int, ...] = (0, 1, 3),
    epoch: int = 0,
    **changes: Any,
) -> StateProof:
    """Return the proof of a state that has at most this key. The changes are to the commitment."""
    state = {} if value is None else {key: value}
    entry = ExecutionEntry(namespace, 5, compute_state_root(state), fill(1))
    committee = make_committee(genesis.hash, epoch, genesis.committee.validators)
    names: dict[str, Any] = {"genesis_hash": genesis.hash, "epoch": epoch, "validators_hash": committee.digest}
    commitment = replace(FIRST, exec_root=compute_root([encode(entry)]), **names | changes)
    subject = (commitment.height, commitment.digest)
    signatures = samples.sign_quorum(SignatureKind.COMMITMENT, *subject, signers, epoch=epoch, genesis=genesis)
    proof = KeyProof(namespace, key, value, TreeProof.build(state, key), 5, fill(1), MerklePath(0, 1, ()))
    return StateProof(CertifiedChain((commitment,), CommitmentCertificate(epoch, *subject, *signatures)), proof)


def _verify_states(given: Json) -> list[CertifiedChain]:
    genesis = samples.read_genesis(given)
    return [verify_file(from_hex(file), StateProof, genesis).chain for file in given["files"]]


@samples.report_validity
def _compare(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    request = {
        name: from_hex(value) if name in ("id", "address") else value for name, value in given["request"].items()
    }
    client_checks.check_request(request, verify_file(from_hex(given["file"]), ANY_FILE, genesis), genesis)
    return {}


def _list_request_cases() -> list[Case]:
    rule = "objects#proof-files.31"
    alice = to_hex(ALICE)
    alpha = {"rollup": "alpha"}
    receipt, inclusion, effects, verdict = map(
        get_sample_file,
        (proofs.Receipt, proofs.InclusionProof, proofs.EffectsProof, proofs.CertificateFile),
    )
    sequence = f"sequence/{ALICE.hex()}/2"
    deposit = f"deposit/{ALICE.hex()}"
    answers: list[tuple[str, Json, Any]] = [
        ("state", alpha | {"key": "kv/a", "height": 5}, prove_key(genesis=GENESIS)),
        ("sequence", {"address": alice, "nonce_key": 2, "height": 5}, prove_key(0, sequence, genesis=GENESIS)),
        ("fee_balance", {"address": alice, "height": 5}, prove_key(0, deposit, genesis=GENESIS)),
        ("outcome", {"id": to_hex(receipt.outcome.bundle_id)}, receipt),
        ("inclusion", {"id": to_hex(inclusion.item_id)}, inclusion),
        ("effects", {"id": to_hex(effects.list_transactions(GENESIS)[-1])}, effects),
        ("list", alpha | {"height": 5}, get_sample_file(proofs.ListProof)),
        ("list", {"rollup": "blobs", "height": 5}, get_sample_file(proofs.AbsenceProof)),
        ("verdict", {"rollup": "gamma", "id": to_hex(verdict.attestation.verdicts[0].bundle_id)}, verdict),
        ("solvency", {"address": alice, "asset": "usd", "epoch": 0}, claims.prove_sample()),
    ]
    others = {"rollup": "beta", "key": "kv/b", "height": 4, "id": to_hex(fill(0xEE))}
    others |= {"address": to_hex(BOB), "nonce_key": 3, "asset": "eth", "epoch": 1}

    def give(kind: str, request: Json, file: object) -> Json:
        genesis = claims.GENESIS if isinstance(file, proofs.SolvencyProof) else GENESIS
        return {"genesis": to_wire(genesis), "request": {"kind": kind, **request}, "file": to_wire(file)}

    heartbeat = samples.certify(HeartbeatAttestation(samples.EXTERNAL, 9))
    unrelated = proofs.CertificateFile(heartbeat.attestation, b"\5", (), heartbeat.signatures)
    (requested,) = verdict.attestation.verdicts
    longer = samples.certify(samples.make_list(requested, replace(requested, bundle_id=fill(9))))
    two_verdicts = proofs.CertificateFile(longer.attestation, b"\5", (), longer.signatures)
    valid: Rows = [("A state of any height", rule, give("state", alpha | {"key": "kv/a"}, answers[0][2]))]
    invalid: Rows = [
        ("An inclusion proof in place of a receipt", rule, give("outcome", answers[4][1], inclusion)),
        (
            "A receipt of which only a leg has the id",
            rule,
            give("outcome", {"id": to_hex(receipt.legs[0][0])}, receipt),
        ),
        ("Two verdicts in place of one", rule, give("verdict", answers[8][1], two_verdicts)),
        ("A heartbeat in place of a verdict", rule, give("verdict", answers[8][1], unrelated)),
        ("A sequence number of a rollup", rule, give(*answers[1][:2], prove_key(ALPHA, sequence, genesis=GENESIS))),
        ("A fee balance of a rollup", rule, give(*answers[2][:2], prove_key(ALPHA, deposit, genesis=GENESIS))),
    ]
    ethereum = prove_outcome(EVM_BUNDLE)
    for kind, file in (("outcome", ethereum), ("inclusion", ethereum.inclusion)):
        for i, (digest, _) in enumerate(ethereum.legs):
            subject = f"An answer to a request of kind {kind} for the hash of the bundle's transaction {i}"
            valid.append((subject, rule, give(kind, {"id": to_hex(digest)}, file)))
    for i, position in name_positions(3).items():
        mixed = prove_layout(1, 0, *put((samples.EVM,) * 3, [i], ALPHA))
        subject = f"An answer to a request for a leg's digest in a bundle whose {position} leg is not on an EVM rollup"
        invalid.append((subject, rule, give("inclusion", {"id": to_hex(mixed.legs[i][0])}, mixed)))
    for kind, request, file in answers:
        subject = f"An answer of the format {file.KIND} to a request of kind {kind}"
        valid.append((subject, rule, give(kind, request, file)))
        if "height" in request:
            invalid.append((f"{subject} for a later height", rule, give(kind, request | {"height": 6}, file)))
        invalid += [
            (f"{subject} for another {name}", rule, give(kind, request | {name: others[name]}, file))
            for name in request
        ]
    return samples.list_validity_cases(_compare, lambda given: given, valid, invalid)


@samples.report_validity
def _read_directory(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    file = verify_file(from_hex(given["file"]), StateProof, genesis)
    return {
        "rollups": [
            rollup.name for rollup in client_checks.verify_directory(from_hex(given["directory"]), file, genesis)
        ]
    }


def _list_directory_cases() -> list[Case]:
    entries = tuple(DirectoryEntry(rollup, b"", 0 if rollup.id == ALPHA else 3) for rollup in GENESIS.rollups[:3])
    data = encode(entries)
    digest = hash_tagged(Tag.DIRECTORY, data)
    proven = prove_key(0, "directory", digest)
    absent = prove_key(0, "directory", None)
    valid = [
        ("A directory with a proof of its hash", (data, proven)),
        ("No directory with a proof of absence", (b"", absent)),
    ]
    invalid = [
        ("No directory although the state has a hash", (b"", proven)),
        ("A directory although the state has no hash", (data, absent)),
        ("A directory whose hash is under another key", (data, prove_key(0, "kv/directory", digest))),
        ("A directory whose hash is in a rollup's state", (data, prove_key(ALPHA, "directory", digest))),
        ("A directory whose hash lacks a quorum", (data, prove_key(0, "directory", digest, signers=(0, 1)))),
        *(
            (f"A directory whose {position} rollup is renamed", (encode(put(entries, [i, 0, 1], "fake")), proven))
            for i, position in name_positions(3).items()
        ),
    ]
    return samples.list_validity_cases(
        _read_directory,
        lambda pair: {"genesis": to_wire(SMALL_GENESIS), "directory": to_hex(pair[0]), "file": to_wire(pair[1])},
        *([(subject, "A50.4", pair) for subject, pair in group] for group in (valid, invalid)),
    )


@samples.report_validity
def _check_age(given: Json) -> Json:
    blocks = [chain.commitments[0] for chain in _verify_states(given)]
    client_checks.check_current(blocks, samples.read_genesis(given), int(given["now_ms"]), given["max_age_ms"])
    return {}


def _list_age_cases() -> list[Case]:
    public = replace(SMALL_GENESIS, time_ms=START_MS)
    limit = client_checks.DEFAULT_MAX_AGE_MS

    def give(genesis: Genesis, *ages: int, max_age_ms: int = limit) -> Json:
        now_ms = START_MS + 10 * limit
        files = [prove_key(genesis=genesis, height=10**7 - age, time_ms=now_ms - age) for age in ages]
        return {
            "genesis": to_wire(genesis),
            "files": [*map(to_wire, files)],
            "now_ms": str(now_ms),
            "max_age_ms": max_age_ms,
        }

    valid = [
        ("A value of exactly the maximum age", give(public, limit)),
        ("A value from a block that is ahead of the clock", give(public, -500)),
        ("A value within a longer configured age", give(public, limit + 1, max_age_ms=2 * limit)),
        ("An old value of a development network that has stood still", give(SMALL_GENESIS, 5 * limit)),
        ("A development value that is the maximum age behind another", give(SMALL_GENESIS, limit, 2 * limit)),
    ]
    invalid = [
        ("A value that is one millisecond too old", give(public, limit + 1)),
        ("A value beyond a shorter configured age", give(public, 5_001, max_age_ms=5_000)),
        *(
            (
                f"A development value that is too far behind the {position} verified block",
                give(SMALL_GENESIS, *put((limit + 1, limit + 2, limit + 3), [i], limit), 2 * limit + 1),
            )
            for i, position in name_positions(3).items()
        ),
    ]
    rows = ([(subject, "E11.1", given) for subject, given in group] for group in (valid, invalid))
    return samples.list_validity_cases(_check_age, lambda given: given, *rows)


@samples.report_validity
def _find_fork(given: Json) -> Json:
    pairs = combinations((chain.certificate for chain in _verify_states(given)), 2)
    evidence = [found for pair in pairs for found in client_checks.list_fork_evidence(*pair)]
    return {"fork": bool(evidence), "evidence": [*map(to_wire, evidence)]}


def _list_fork_cases() -> list[Case]:
    one = prove_key()
    rival = prove_key(value=2, signers=(1, 2, 3))
    others = tuple(prove_key(height=height) for height in (6, 7, 8))
    harmless = {
        "Two certificates of one commitment are no fork": (one, prove_key(signers=(1, 2, 3))),
        "Certificates of different heights are no fork": (one, others[0]),
        "Certificates of different epochs are no fork": (one, prove_key(value=2, epoch=1)),
    }
    refused = {
        "A conflicting certificate without a quorum is invalid and no fork": (one, prove_key(value=2, signers=(0, 1))),
        "Conflicting certificates convict their common signers": (one, rival),
        "The evidence does not depend on the order of the certificates": (rival, one),
        **{
            f"A conflict with the {position} of three earlier certificates is a fork": (*put(others, [i], one), rival)
            for i, position in name_positions(3).items()
        },
    }
    return [
        Case(name, "E12.1", {"genesis": to_wire(SMALL_GENESIS), "files": [*map(to_wire, files)]}, name in refused)
        for name, files in (harmless | refused).items()
    ]


@samples.report_validity
def _choose_committees(given: Json) -> Json:
    light = LightClient(samples.read_genesis(given), int(given["now_ms"]))
    for change in given["changes"]:
        light.apply(decode(from_hex(change), EpochChange))
    chain = decode(from_hex(given["proof"]), CertifiedChain)
    validators = decode(from_hex(given["validators"]), Validators)
    committees = client_checks.list_recipient_committees(light, chain, validators)
    return {"validators_hashes": [to_hex(committee.digest) for committee in committees]}


def _list_committee_cases() -> list[Case]:
    h = History(START_MS)
    now_ms = START_MS + 2 * EPOCH_MS + 5_000
    following = h.committees[2]
    recent = h.commit(1, 15, time_ms=now_ms, next_validators_hash=following.digest)

    def give(
        known: int,
        *commitments: Commitment,
        validators: object = following.validators,
        signers: tuple[int, ...] = (0, 1, 3),
    ) -> Json:
        last = commitments[-1]
        chain = CertifiedChain(commitments, h.certify(last, last.epoch, signers, h.committees[last.epoch]))
        return h.give(*h.changes[:known]) | {
            "proof": to_wire(chain),
            "validators": to_wire(validators),
            "now_ms": str(now_ms),
        }

    before = replace(recent, height=20)
    valid = [
        ("The current and the next committee", give(1, recent)),
        ("Only the next committee after a closing block", give(1, h.changes[1].commitment)),
        ("Only the next committee once the epoch is known to have ended", give(2, recent)),
    ]
    invalid = [
        (
            "A next committee with another encryption key",
            give(1, recent, validators=put(following.validators, [4, 6], b"\2")),
        ),
        ("A next committee from a height outside its epoch", give(1, replace(recent, height=5))),
        ("A next committee without a quorum", give(1, recent, signers=(0, 1))),
        ("A next committee from a block that is too old", give(1, replace(recent, time_ms=now_ms - 120_001))),
        ("A next committee whose own epoch is known to have ended", give(3, recent)),
        (
            "A next committee under a certificate of its own epoch",
            give(2, before, h.commit(2, 21, parent=before.digest)),
        ),
    ]
    rows = ([(subject, "H11", given) for subject, given in group] for group in (valid, invalid))
    return samples.list_validity_cases(_choose_committees, lambda given: given, *rows)


HANDLERS = [
    Handler(
        "proof_request",
        """Verify a proof file of any format, and compare it with the request for it (objects.md, "Proof files").
        Input: {genesis (encoded), request (the named parameters of seq_getProof), file (encoded)}. Output: {valid}.""",
        _compare,
        _list_request_cases,
    ),
    Handler(
        "directory_proof",
        """Verify a directory with a state proof file (A50).
        Input: {genesis, directory, file}, each encoded. The directory 0x stands for that of the genesis.
        Output: {valid: false}, or {valid: true, rollups (their names in order)}.""",
        _read_directory,
        _list_directory_cases,
    ),
    Handler(
        "current_state",
        """Verify state proof files in order with one light client, and accept the last only if it is current (E11).
        Input: {genesis (encoded), files (each encoded), now_ms (decimal), max_age_ms}. Output: {valid}.""",
        _check_age,
        _list_age_cases,
    ),
    Handler(
        "fork_detection",
        """Verify state proof files in order with one light client (E12). Only the last can conflict with another.
        Input: {genesis, files}, each encoded. Output: {valid: false} if a file is invalid by itself, or else
        {valid: true, fork, evidence (an evidence file for each validator that signed both, in order of index)}.""",
        _find_fork,
        _list_fork_cases,
    ),
    Handler(
        "next_committee",
        """Follow epoch changes, and then verify a result of seq_getNextCommittee with a maximum age of 120 s (H11).
        Input: {genesis, changes, proof, validators}, each encoded, and now_ms (decimal).
        Output: {valid: false}, or {valid: true, validators_hashes (of the committees to encrypt for, in order)}.""",
        _choose_committees,
        _list_committee_cases,
    ),
]

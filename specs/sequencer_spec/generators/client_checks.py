"""Vectors for the checks that a client applies to proofs that are valid by themselves."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations
from typing import Any, NamedTuple

from sequencer_spec import client_checks, proofs
from sequencer_spec.encoding import decode, encode
from sequencer_spec.generators import claims, samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.choices import Choice
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.light_client import EPOCH_MS, START_MS, History
from sequencer_spec.generators.proofs import (
    EVM_BUNDLE,
    FIRST,
    get_sample_file,
    make_certificate_file,
    move_to_evm_network,
    prove_layout,
    prove_outcome,
)
from sequencer_spec.generators.samples import ALICE, ALPHA, BOB, EVM_GENESIS, GENESIS, SMALL_GENESIS, fill, to_wire
from sequencer_spec.generators.variants import name_positions, put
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

SEQUENCE_KEY = f"sequence/{ALICE.hex()}/2"
FEE_KEY = f"deposit/{ALICE.hex()}"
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


class _Exchange(NamedTuple):
    """A request for a proof, and the file that a node returns for it."""

    kind: str
    request: Json
    file: Any
    genesis: Genesis = GENESIS

    def with_request(self, **changes: Json) -> _Exchange:
        return self._replace(request=self.request | changes)

    def to_input(self) -> Json:
        return {
            "genesis": to_wire(self.genesis),
            "request": {"kind": self.kind, **self.request},
            "file": to_wire(self.file),
        }


def _make_honest_exchanges() -> dict[str, _Exchange]:
    """Return each kind of request with its right answer."""
    alice = to_hex(ALICE)
    receipt = get_sample_file(proofs.Receipt)
    inclusion = get_sample_file(proofs.InclusionProof)
    effects = get_sample_file(proofs.EffectsProof)
    certificate = get_sample_file(proofs.CertificateFile)
    (verdict,) = certificate.attestation.verdicts
    return {
        "state": _Exchange(
            kind="state", request={"rollup": "alpha", "key": "kv/a", "height": 5}, file=prove_key(genesis=GENESIS)
        ),
        "sequence": _Exchange(
            kind="sequence",
            request={"address": alice, "nonce_key": 2, "height": 5},
            file=prove_key(0, SEQUENCE_KEY, genesis=GENESIS),
        ),
        "fee_balance": _Exchange(
            kind="fee_balance", request={"address": alice, "height": 5}, file=prove_key(0, FEE_KEY, genesis=GENESIS)
        ),
        "outcome": _Exchange(kind="outcome", request={"id": to_hex(receipt.outcome.bundle_id)}, file=receipt),
        "inclusion": _Exchange(kind="inclusion", request={"id": to_hex(inclusion.item_id)}, file=inclusion),
        "effects": _Exchange(
            kind="effects",
            request={"id": to_hex(effects.list_transactions(EVM_GENESIS)[-1])},
            file=effects,
            genesis=EVM_GENESIS,
        ),
        "list": _Exchange(
            kind="list", request={"rollup": "alpha", "height": 5}, file=get_sample_file(proofs.ListProof)
        ),
        "absence": _Exchange(
            kind="list", request={"rollup": "blobs", "height": 5}, file=get_sample_file(proofs.AbsenceProof)
        ),
        "verdict": _Exchange(
            kind="verdict", request={"rollup": "gamma", "id": to_hex(verdict.bundle_id)}, file=certificate
        ),
        "solvency": _Exchange(
            kind="solvency",
            request={"address": alice, "asset": "usd", "epoch": 0},
            file=claims.prove_sample(),
            genesis=claims.GENESIS,
        ),
    }


def _add_substituted_answers(examples: Examples, honest: dict[str, _Exchange]) -> None:
    """Add valid files that resemble the right answer, but prove something else."""
    examples.reject("An inclusion proof in place of a receipt", honest["inclusion"]._replace(kind="outcome"))
    leg_digest, _ = honest["outcome"].file.legs[0]
    examples.reject("A receipt of which only a leg has the id", honest["outcome"].with_request(id=to_hex(leg_digest)))

    (verdict,) = honest["verdict"].file.attestation.verdicts
    two_verdicts = samples.make_list(verdict, replace(verdict, bundle_id=fill(9)))
    file = make_certificate_file(samples.certify(two_verdicts))
    examples.reject("Two verdicts in place of one", honest["verdict"]._replace(file=file))
    file = make_certificate_file(samples.certify(HeartbeatAttestation(samples.EXTERNAL, height=9)))
    examples.reject("A heartbeat in place of a verdict", honest["verdict"]._replace(file=file))

    on_alpha = prove_key(ALPHA, SEQUENCE_KEY, genesis=GENESIS)
    examples.reject("A sequence number of a rollup", honest["sequence"]._replace(file=on_alpha))
    on_alpha = prove_key(ALPHA, FEE_KEY, genesis=GENESIS)
    examples.reject("A fee balance of a rollup", honest["fee_balance"]._replace(file=on_alpha))


def _add_requests_by_leg(examples: Examples) -> None:
    """Add requests that name a bundle by the digest of a leg, which only bundles on EVM rollups allow."""
    receipt = move_to_evm_network(prove_outcome(EVM_BUNDLE))
    for kind, file in {"outcome": receipt, "inclusion": receipt.inclusion}.items():
        for index, (digest, _) in enumerate(receipt.legs):
            examples.accept(
                f"An answer to a request of kind {kind} for the hash of the bundle's transaction {index}",
                _Exchange(kind=kind, request={"id": to_hex(digest)}, file=file, genesis=EVM_GENESIS),
            )
    for index, position in name_positions(3).items():
        mixed = prove_layout(leg_namespaces=put((samples.EVM,) * 3, [index], ALPHA))
        digest, _ = mixed.legs[index]
        examples.reject(
            f"An answer to a request for a leg's digest in a bundle whose {position} leg is not on an EVM rollup",
            _Exchange(
                kind="inclusion", request={"id": to_hex(digest)}, file=move_to_evm_network(mixed), genesis=EVM_GENESIS
            ),
        )


def _add_changed_requests(examples: Examples, exchange: _Exchange) -> None:
    """Add an honest exchange, and its file as the answer to requests that differ in one parameter."""
    other_values = {
        "rollup": "beta",
        "key": "kv/b",
        "height": 4,
        "id": to_hex(fill(0xEE)),
        "address": to_hex(BOB),
        "nonce_key": 3,
        "asset": "eth",
        "epoch": 1,
    }
    subject = f"An answer of the format {exchange.file.KIND} to a request of kind {exchange.kind}"
    examples.accept(subject, exchange)
    if "height" in exchange.request:
        examples.reject(f"{subject} for a later height", exchange.with_request(height=6))
    for name in exchange.request:
        examples.reject(f"{subject} for another {name}", exchange.with_request(**{name: other_values[name]}))


def _list_request_cases() -> list[Case]:
    honest = _make_honest_exchanges()
    examples = Examples(rules="proofs#proof-files.27")
    examples.accept("A state of any height", honest["state"]._replace(request={"rollup": "alpha", "key": "kv/a"}))
    _add_substituted_answers(examples, honest)
    _add_requests_by_leg(examples)
    for exchange in honest.values():
        _add_changed_requests(examples, exchange)
    return examples.to_cases(_compare, _Exchange.to_input)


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
    directory = encode(entries)
    digest = hash_tagged(Tag.DIRECTORY, directory)

    def give(
        directory: bytes, *, namespace: int = 0, key: str = "directory", value: bytes | None = digest, **options: Any
    ) -> Json:
        file = prove_key(namespace, key, value, **options)
        return {"genesis": to_wire(SMALL_GENESIS), "directory": to_hex(directory), "file": to_wire(file)}

    examples = Examples(rules="A50.4")
    examples.accept("A directory with a proof of its hash", give(directory))
    examples.accept("No directory with a proof of absence", give(b"", value=None))
    examples.reject("No directory although the state has a hash", give(b""))
    examples.reject("A directory although the state has no hash", give(directory, value=None))
    examples.reject("A directory whose hash is under another key", give(directory, key="kv/directory"))
    examples.reject("A directory whose hash is in a rollup's state", give(directory, namespace=ALPHA))
    examples.reject("A directory whose hash lacks a quorum", give(directory, signers=(0, 1)))
    for index, position in name_positions(3).items():
        renamed = replace(entries[index].rollup, name="fake")
        forged = put(entries, [index], replace(entries[index], rollup=renamed))
        examples.reject(f"A directory whose {position} rollup is renamed", give(encode(forged)))
    return examples.to_cases(_read_directory)


@samples.report_validity
def _check_age(given: Json) -> Json:
    blocks = [chain.commitments[0] for chain in _verify_states(given)]
    client_checks.check_current(blocks, samples.read_genesis(given), int(given["now_ms"]), given["max_age_ms"])
    return {}


def _list_age_cases() -> list[Case]:
    development = SMALL_GENESIS
    public = replace(SMALL_GENESIS, time_ms=START_MS)
    limit = client_checks.DEFAULT_MAX_AGE_MS

    def give(genesis: Genesis, *, ages_ms: list[int], max_age_ms: int = limit) -> Json:
        now_ms = START_MS + 10 * limit
        files = [prove_key(genesis=genesis, height=10**7 - age, time_ms=now_ms - age) for age in ages_ms]
        return {
            "genesis": to_wire(genesis),
            "files": [*map(to_wire, files)],
            "now_ms": str(now_ms),
            "max_age_ms": max_age_ms,
        }

    examples = Examples(rules="E11.1")
    examples.accept("A value from a block of this instant", give(public, ages_ms=[0]))
    examples.accept("A value of exactly the maximum age", give(public, ages_ms=[limit]))
    examples.accept("A value from a block that is ahead of the clock", give(public, ages_ms=[-500]))
    examples.accept("A value within a longer configured age", give(public, ages_ms=[limit + 1], max_age_ms=2 * limit))
    examples.reject("A value that is one millisecond too old", give(public, ages_ms=[limit + 1]))
    examples.reject("A value beyond a shorter configured age", give(public, ages_ms=[5_001], max_age_ms=5_000))

    examples.accept(
        "An old value of a development network that has stood still", give(development, ages_ms=[5 * limit])
    )
    examples.accept(
        "A development value that is the maximum age behind another", give(development, ages_ms=[limit, 2 * limit])
    )
    for index, position in name_positions(3).items():
        ages_ms = [limit + 1, limit + 2, limit + 3, 2 * limit + 1]
        ages_ms[index] = limit
        examples.reject(
            f"A development value that is too far behind the {position} verified block",
            give(development, ages_ms=ages_ms),
        )
    return examples.to_cases(_check_age)


@samples.report_validity
def _find_fork(given: Json) -> Json:
    pairs = combinations((chain.certificate for chain in _verify_states(given)), 2)
    evidence = [found for pair in pairs for found in client_checks.list_fork_evidence(*pair)]
    return {"fork": bool(evidence), "evidence": [*map(to_wire, evidence)]}


def _list_fork_cases() -> Iterator[Case]:
    def case(name: str, *, files: list[StateProof], is_negative: bool = False) -> Case:
        return Case(name, "E12.1", {"genesis": to_wire(SMALL_GENESIS), "files": [*map(to_wire, files)]}, is_negative)

    original = prove_key()
    rival = prove_key(value=2, signers=(1, 2, 3))
    yield case("An empty list of certificates is no fork", files=[])
    yield case("A single certificate is no fork", files=[original])
    yield case("Two certificates of one commitment are no fork", files=[original, prove_key(signers=(1, 2, 3))])
    yield case("Certificates of different heights are no fork", files=[original, prove_key(height=6)])
    yield case("Certificates of different epochs are no fork", files=[original, prove_key(value=2, epoch=1)])
    yield case(
        "A conflicting certificate without a quorum is invalid and no fork",
        files=[original, prove_key(value=2, signers=(0, 1))],
        is_negative=True,
    )
    yield case("Conflicting certificates convict their common signers", files=[original, rival], is_negative=True)
    yield case(
        "The evidence does not depend on the order of the certificates", files=[rival, original], is_negative=True
    )
    for index, position in name_positions(3).items():
        earlier = [prove_key(height=height) for height in (6, 7, 8)]
        earlier[index] = original
        yield case(
            f"A conflict with the {position} of three earlier certificates is a fork",
            files=[*earlier, rival],
            is_negative=True,
        )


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
    history = History(START_MS, has_open_staking=True)
    now_ms = START_MS + 2 * EPOCH_MS + 5_000
    following = history.committees[2]
    recent = history.commit(epoch=1, height=15, time_ms=now_ms, next_validators_hash=following.digest)

    def give(
        *commitments: Commitment,
        known_changes: int = 1,
        validators: object = following.validators,
        signers: tuple[int, ...] = (0, 1, 3),
    ) -> Json:
        last = commitments[-1]
        certificate = history.certify(last, last.epoch, signers, history.committees[last.epoch])
        return history.give(*history.changes[:known_changes]) | {
            "proof": to_wire(CertifiedChain(commitments, certificate)),
            "validators": to_wire(validators),
            "now_ms": str(now_ms),
        }

    examples = Examples(rules="H11")
    examples.accept("The current and the next committee", give(recent))
    examples.accept("Only the next committee after a closing block", give(history.changes[1].commitment))
    examples.accept("Only the next committee once the epoch is known to have ended", give(recent, known_changes=2))

    forged = (*following.validators[:-1], replace(following.validators[-1], encryption_key=b"\2"))
    examples.reject("A next committee with another encryption key", give(recent, validators=forged))
    examples.reject("A next committee from a height outside its epoch", give(replace(recent, height=5)))
    examples.reject("A next committee without a quorum", give(recent, signers=(0, 1)))
    # By default, a client accepts an age of 120,000 ms.
    examples.reject("A next committee from a block that is too old", give(replace(recent, time_ms=now_ms - 120_001)))
    examples.reject("A next committee whose own epoch is known to have ended", give(recent, known_changes=3))
    parent = replace(recent, height=20)
    child = history.commit(epoch=2, height=21, parent=parent.digest)
    examples.reject("A next committee under a certificate of its own epoch", give(parent, child, known_changes=2))
    return examples.to_cases(_choose_committees)


HANDLERS = [
    Handler(
        "proof_request",
        """Verify a proof file of any format, and compare it with the request for it (proofs.md, "Proof files").
        Input: {genesis (encoded), request, file (encoded)}. Output: {valid}.
        The request has a `kind`, an optional `height`, and these members for each kind: state {rollup (its name), key},
        sequence {address, nonce_key}, fee_balance {address}, outcome {id}, inclusion {id}, list {rollup},
        verdict {rollup, id} and solvency {address, asset, epoch}.
        [ethereum] A request can also be effects {id}.""",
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
        choice=Choice.ENCRYPTION,
    ),
]

"""What a client checks about a proof that is valid by itself (proofs.md, "Proof files", and light-client.md).

A check that fails raises `InvalidError`.
"""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, TypeAlias

from sequencer_spec.encoding import Range, decode, require
from sequencer_spec.evidence import DOUBLE_COMMITMENT, Equivocation
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.light_client import DEVELOPMENT_TIME_MS, LightClient
from sequencer_spec.proofs import (
    AbsenceProof,
    CertificateFile,
    CertifiedChain,
    EffectsProof,
    InclusionProof,
    ListProof,
    Receipt,
    SolvencyProof,
    StateProof,
)
from sequencer_spec.types.attestation import VerdictList
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee, Validators, make_committee
from sequencer_spec.types.directory import DirectoryEntry
from sequencer_spec.types.genesis import Genesis, Rollup
from sequencer_spec.types.primitives import SYSTEM_NAME, SYSTEM_NAMESPACE

DEFAULT_MAX_AGE_MS = 120_000

Directory: TypeAlias = Annotated[tuple[DirectoryEntry, ...], Range(0, 256)]


def _list_ids(proof: InclusionProof | Receipt, genesis: Genesis) -> list[bytes]:
    """Return the item's id, and its legs' digests if all are hashes of transactions on embedded EVM rollups (A30)."""
    evm_rollups = {rollup.id for rollup in genesis.rollups if rollup.is_embedded_evm}
    ids = [proof.item_id]
    if all(position.namespace in evm_rollups for _, position in proof.legs):
        ids += [digest for digest, _ in proof.legs]
    return ids


def check_request(request: Mapping[str, Any], file: object, genesis: Genesis) -> None:
    """Check that a verified proof file answers the client's own request ("Proof files").

    `request` has the parameters of `seq_getProof`, with ids and addresses as bytes.
    """
    namespaces = {SYSTEM_NAME: SYSTEM_NAMESPACE} | {rollup.name: rollup.id for rollup in genesis.rollups}
    rollup = namespaces[request.get("rollup", SYSTEM_NAME)]

    match request["kind"], file:
        case "state", StateProof(_, proof):
            is_answer = (proof.namespace, proof.key) == (rollup, request["key"])
        case "sequence", StateProof(_, proof):
            key = f"sequence/{request['address'].hex()}/{request['nonce_key']}"
            is_answer = (proof.namespace, proof.key) == (rollup, key)
        case "fee_balance", StateProof(_, proof):
            is_answer = (proof.namespace, proof.key) == (rollup, f"deposit/{request['address'].hex()}")
        case "outcome", Receipt() as receipt:
            is_answer = request["id"] in _list_ids(receipt, genesis)
        case "inclusion", InclusionProof() as inclusion:
            is_answer = request["id"] in _list_ids(inclusion, genesis)
        case "effects", EffectsProof() as effects:
            is_answer = request["id"] in effects.list_transactions(genesis)
        case "list", ListProof(namespace=namespace):
            is_answer = namespace == rollup
        case "list", AbsenceProof() as absence:
            is_answer = rollup in absence.list_namespaces(genesis)
        case "verdict", CertificateFile(VerdictList(verdicts=[verdict])):
            is_answer = (verdict.rollup, verdict.bundle_id) == (rollup, request["id"])
        case "solvency", SolvencyProof(asset=asset, account=account):
            is_answer = (account, asset) == (request["address"], request["asset"])
        case _:
            is_answer = False
    require(is_answer, "the file must answer the request")

    for field in request.keys() & {"height", "epoch"}:
        assert hasattr(file, "chain")
        require(getattr(file.chain.commitments[0], field) == request[field], f"the {field} must be the requested one")


def verify_directory(data: bytes, file: StateProof, genesis: Genesis) -> Sequence[Rollup]:
    """Check an encoded directory against the state proof of its hash, and return its rollups (A50).

    Empty `data` stands for the directory of the genesis.
    """
    proof = file.key_proof
    digest = hash_tagged(Tag.DIRECTORY, data) if data else None
    require(proof.namespace == SYSTEM_NAMESPACE and proof.key == "directory", "the key is wrong")
    require(proof.value == digest, "the hash is wrong")

    if not data:
        return genesis.rollups
    return [entry.rollup for entry in decode(data, Directory)]


def check_current(verified: Sequence[Commitment], genesis: Genesis, now_ms: int, max_age_ms: int) -> None:
    """Check that the last of the blocks that the client has verified counts as current (E11)."""
    if genesis.founding_time_ms <= DEVELOPMENT_TIME_MS:
        now_ms = max(commitment.time_ms for commitment in verified)
    require(now_ms - verified[-1].time_ms <= max_age_ms, "the block is too old")


def list_fork_evidence(one: CommitmentCertificate, other: CommitmentCertificate) -> list[Equivocation]:
    """Return the evidence in two valid certificates in order of signer, which is none unless they conflict (E12)."""
    if (one.epoch, one.height) != (other.epoch, other.height) or one.digest == other.digest:
        return []

    first, second = sorted((one, other), key=lambda certificate: certificate.digest)
    second_signatures = dict(zip(second.signers, second.signatures, strict=True))

    evidence = []
    for signer, signature in zip(first.signers, first.signatures, strict=True):
        if signer in second_signatures:
            equivocation = Equivocation(
                rule=DOUBLE_COMMITMENT,
                epoch=first.epoch,
                signer=signer,
                number=first.height,
                first=(first.digest, signature),
                second=(second.digest, second_signatures[signer]),
            )
            evidence.append(equivocation)
    return evidence


def list_recipient_committees(light: LightClient, chain: CertifiedChain, validators: Validators) -> list[Committee]:
    """Return the committees to encrypt for, given the result of `seq_getNextCommittee` (H11)."""
    commitment = chain.verify(light.genesis)
    chain.authenticate(light)

    following = make_committee(light.genesis.hash, commitment.epoch + 1, validators)
    require(following.digest == commitment.next_validators_hash, "the commitment must name the next committee")
    require(commitment.epoch == chain.certificate.epoch and light.epoch <= following.epoch, "both epochs have ended")
    assert light.now_ms is not None
    check_current([commitment], light.genesis, light.now_ms, DEFAULT_MAX_AGE_MS)

    has_ended = commitment.is_closing or light.epoch > commitment.epoch
    return [following] if has_ended else [light.get_committee(commitment.epoch), following]

"""Vectors for proof files and data proofs. A forgery differs from a valid file only in what its name states."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from itertools import count, islice
from typing import Any, TypeAlias

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import decode, encode, to_array
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.evm_blocks import Header, compute_trie_root
from sequencer_spec.evm_calls import encode_system_transaction
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.certificates import Draft, certify_as_executors, list_certificate_rows
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.extensions import find_in_object
from sequencer_spec.generators.samples import (
    ALPHA,
    BETA,
    DATA,
    EVM_GENESIS,
    EXTERNAL,
    GENESIS,
    TRANSFER,
    fill,
    make_leg,
    to_wire,
)
from sequencer_spec.generators.variants import Constraints, list_tamperings, name_positions, put
from sequencer_spec.generators.verdict_lists import list_certificates
from sequencer_spec.item_checks import check_item
from sequencer_spec.merkle import MerklePath, compute_root
from sequencer_spec.proofs import (
    AbortedBundle,
    AbsenceProof,
    CertificateFile,
    CertifiedChain,
    CommittedBundle,
    CommittedEvmBlock,
    DataProof,
    EffectsProof,
    EntryProof,
    InclusionProof,
    KeyProof,
    ListProof,
    PositionProof,
    Receipt,
    StateProof,
    verify_file,
)
from sequencer_spec.signatures import SignatureKind, decode_signers, encode_signers
from sequencer_spec.state_tree import TreeProof, compute_state_root, get_digit
from sequencer_spec.types.attestation import (
    Assertion,
    BundleVerdict,
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictList,
)
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.commitment import (
    Commitment,
    CommitmentCertificate,
    EnvelopeLeaf,
    ExecutionEntry,
    LegLeaf,
    NamespaceEntry,
    compute_batch_root,
    list_namespace_entries,
)
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import (
    INVALID_ITEM_KIND,
    SYSTEM_ITEM_KIND,
    EvmBundle,
    SignedBundle,
    compute_item_id,
    get_item_kind,
    list_leaves,
    list_legs,
)
from sequencer_spec.types.outcome import NO_VERDICT, OutcomeLeaf, Status
from sequencer_spec.types.steps import Applied, Void

Leaves: TypeAlias = Mapping[int, Sequence[bytes]]

EMPTY_ROOT = compute_root([])
SINGLE_PATH = MerklePath(index=0, count=1, siblings=())
"""The path of the only element of a list."""
TERMS = EvmTerms(1_800_000_000)
TRANSACTIONS = samples.bind(TERMS, samples.make_transaction(), samples.make_transaction("bob", chain_id=902))
SWAP, TIMED_OUT, SYSTEM, DELIVERY, EVM_BUNDLE, GARBAGE = range(6)
"""The indices of `ITEMS`."""
ITEMS = [
    encode(samples.sign_bundle(samples.make_bundle(make_leg(), make_leg(BETA, signer=samples.BOB), make_leg()))),
    encode(samples.sign_bundle(samples.make_bundle(make_leg(EXTERNAL), sequence=1))),
    encode(samples.sign_bundle(samples.make_bundle(make_leg(0, Operation("pay", (samples.BOB, 9))), sequence=2))),
    TRANSFER.item_bytes,
    encode((EvmBundle.KIND, TERMS, [transaction.raw for transaction in TRANSACTIONS])),
    b"garbage",
]
"""The block at height 5. The rollups 4 and 7 have no legs in it."""
CHECKED = [(item, TRANSFER if item == ITEMS[DELIVERY] else check_item(item, GENESIS)) for item in ITEMS]
# Only `move_to_evm_network` shows this item. To the other proofs, its leaves are mere hashes.
CHECKED[EVM_BUNDLE] = (ITEMS[EVM_BUNDLE], check_item(ITEMS[EVM_BUNDLE], EVM_GENESIS))
IDS = [compute_item_id(*checked) for checked in CHECKED]
LEAVES = list_leaves(CHECKED)
COMMITS = sorted(OutcomeLeaf(IDS[index], Status.COMMIT, "", 1_000) for index in (SWAP, SYSTEM, DELIVERY, EVM_BUNDLE))
TIMEOUT = OutcomeLeaf(IDS[TIMED_OUT], Status.ABORT, "TIMEOUT:gamma", 1_000)
FALSE_COMMIT = replace(TIMEOUT, status=Status.COMMIT, reason="")
STATE: dict[str, int | bytes] = {"kv/color": b"blue", **{f"kv/{number}": number + 1 for number in range(20)}}


def _make_commitment(**changes: Any) -> Commitment:
    """Return the commitment of an empty block at height 5, with the changes."""
    empty = Commitment(
        genesis_hash=GENESIS.hash,
        epoch=0,
        height=5,
        block_digest=fill(0x22),
        time_ms=GENESIS.time_ms + 5_000,
        parent=fill(0x21),
        validators_hash=GENESIS.committee.digest,
        batch_root=EMPTY_ROOT,
        pending_root=EMPTY_ROOT,
        outcome_root=EMPTY_ROOT,
        exec_root=fill(0x88),
    )
    return replace(empty, **changes)


def _extend(commitments: list[Commitment], added: int = 1, **changes: Any) -> list[Commitment]:
    """Append commitments of empty blocks, and apply the changes to the last."""
    result = list(commitments)
    for _ in range(added):
        last = result[-1]
        result.append(_make_commitment(height=last.height + 1, parent=last.digest, time_ms=last.time_ms + 1))
    return [*result[:-1], replace(result[-1], **changes)]


def _certify(commitments: list[Commitment], kind: int = SignatureKind.COMMITMENT, **options: Any) -> CertifiedChain:
    """Sign the last commitment. The options are those of `sign_quorum`, and a false `height` for the certificate."""
    height = options.pop("height", commitments[-1].height)
    digest = commitments[-1].digest
    signatures = samples.sign_quorum(kind, height, digest, **options)
    certificate = CommitmentCertificate(options.get("epoch", 0), height, digest, *signatures)
    return CertifiedChain(tuple(commitments), certificate)


def _link(first: Commitment, faulty: int | None = None, **changes: Any) -> list[Commitment]:
    """Return a chain of four. The commitment at index `faulty` has the changes, and its successor still follows it."""
    commitments = [replace(first, **changes) if faulty == 0 else first]
    for index in range(1, 4):
        child = replace(first, height=commitments[-1].height + 1, parent=commitments[-1].digest)
        commitments.append(replace(child, **changes) if faulty == index else child)
    return commitments


def add_longer_chains(examples: Examples, good: Any, genesis: Genesis = GENESIS, *, is_complete: bool = False) -> None:
    """Add the valid file `good` with chains of four, which are signed even if they have a fault at one position.

    Every format gets the false parents. With `is_complete`, it gets the faults of every other rule too.
    """
    first = good.chain.commitments[0]

    def build(faulty: int | None = None, **changes: Any) -> Any:
        commitments = _link(first, faulty, **changes)
        return replace(good, chain=_certify(commitments, genesis=genesis))

    examples.accept(
        "A file with a chain of four commitments", build(), rules="proofs#proof-files.3 proofs#proof-files.4"
    )
    for parent, position in name_positions(3).items():
        child = parent + 1
        parent_height = first.height + parent
        subject = f"A chain whose {position} link"
        examples.reject(f"{subject} names another parent", build(child, parent=fill(1)), rules="proofs#proof-files.4")
        if is_complete:
            examples.reject(
                f"{subject} skips a height", build(child, height=parent_height + 2), rules="proofs#proof-files.3"
            )
            examples.reject(
                f"{subject} repeats a height", build(child, height=parent_height), rules="proofs#proof-files.3"
            )
    if is_complete:
        false_fields = {"genesis_hash": fill(1), "validators_hash": fill(1), "epoch": 1}
        for index, position in name_positions(4).items():
            for field, value in false_fields.items():
                subject = f"A chain whose {position} commitment has another {field}"
                examples.reject(subject, build(index, **{field: value}), rules="proofs#proof-files.2")


def _compute_root(elements: Iterable[object]) -> bytes:
    return compute_root([encode(element) for element in elements])


def _build_path(elements: Sequence[object], element: object) -> MerklePath:
    return MerklePath.build([encode(leaf) for leaf in elements], elements.index(element))


FIRST = _make_commitment(batch_root=compute_batch_root(LEAVES), outcome_root=_compute_root(COMMITS))
CHAIN = _certify([FIRST])


def _prove_entry(namespace: int, leaves: Leaves = LEAVES) -> EntryProof:
    entries = list_namespace_entries(leaves)
    (entry,) = (entry for entry in entries if entry.namespace == namespace)
    return EntryProof(*entry, _build_path(entries, entry))


def _locate(namespace: int, leaf: object, leaves: Leaves = LEAVES) -> PositionProof:
    path = MerklePath.build(leaves[namespace], leaves[namespace].index(encode(leaf)))
    return PositionProof(namespace, path, _prove_entry(namespace, leaves).path)


def _certify_leaves(leaves: Leaves) -> CertifiedChain:
    """Return the chain of one block that has these leaves, whether or not any items could produce them."""
    return _certify([_make_commitment(batch_root=compute_batch_root(leaves))])


def _prove_inclusion(index: int) -> InclusionProof:
    """Return a valid inclusion proof for one of `ITEMS`."""
    _, item = CHECKED[index]
    kind = get_item_kind(item)
    item_id = IDS[index]
    legs = list_legs(item)
    located = []
    for leg_index, (rollup, digest) in enumerate(legs):
        leaf = LegLeaf(item_id, leg_index, len(legs), digest)
        located.append((digest, _locate(rollup, leaf)))
    envelope = _locate(0, EnvelopeLeaf(kind, item_id))
    return InclusionProof(CHAIN, kind, item_id, envelope, legs=tuple(located))


def prove_layout(
    *, kind: int = SignedBundle.KIND, envelope_namespace: int = 0, leg_namespaces: Sequence[int] = ()
) -> InclusionProof:
    """Return the proof of an item that is alone in a certified block, with its leaves in any namespaces."""
    item_id = fill(1)
    leg_digest = fill(2)
    envelope = EnvelopeLeaf(kind, item_id)
    leaves = {envelope_namespace: [encode(envelope)]}
    namespace_by_leaf = {}
    for leg_index, namespace in enumerate(leg_namespaces):
        leaf = LegLeaf(item_id, leg_index, len(leg_namespaces), leg_digest)
        leaves.setdefault(namespace, []).append(encode(leaf))
        namespace_by_leaf[leaf] = namespace
    return InclusionProof(
        chain=_certify_leaves(leaves),
        kind=kind,
        item_id=item_id,
        envelope=_locate(envelope_namespace, envelope, leaves),
        legs=tuple((leg_digest, _locate(namespace, leaf, leaves)) for leaf, namespace in namespace_by_leaf.items()),
    )


def prove_outcome(index: int, decided_after: int = 0) -> Receipt:
    """Return a valid receipt for one of `ITEMS`. Only `TIMED_OUT` is decided after its own block."""
    outcomes = [TIMEOUT] if decided_after else COMMITS
    inclusion = _prove_inclusion(index)
    (outcome,) = (leaf for leaf in outcomes if leaf.bundle_id == IDS[index])
    commitments = _extend([FIRST], decided_after, outcome_root=_compute_root(outcomes))
    return Receipt(
        chain=_certify(commitments),
        decided_after=decided_after,
        kind=inclusion.kind,
        outcome=outcome,
        outcome_path=_build_path(outcomes, outcome),
        envelope=inclusion.envelope,
        legs=inclusion.legs,
    )


def move_to_evm_network[FileT: (Receipt, InclusionProof, EffectsProof)](file: FileT) -> FileT:
    """Return a file of one commitment as the network with EVM rollups certifies it."""
    (commitment,) = file.chain.commitments
    return replace(file, chain=_certify([replace(commitment, genesis_hash=EVM_GENESIS.hash)], genesis=EVM_GENESIS))


def _make_input(file: object, genesis: Genesis = GENESIS) -> Json:
    return {"genesis": to_wire(genesis), "file": to_wire(file)}


def _sign_receipt(draft: Draft, epoch: int = 0) -> Json:
    """Return the input for a receipt that has the draft's certificate, on a network with the draft's committee."""
    genesis = draft.set_committee(samples.SMALL_GENESIS)
    committee = make_committee(genesis.hash, epoch, genesis.committee.validators)
    commitment = replace(FIRST, genesis_hash=genesis.hash, epoch=epoch, validators_hash=committee.digest)
    signatures = draft.sign(genesis.hash, epoch, SignatureKind.COMMITMENT, commitment.height, commitment.digest)
    certificate = CommitmentCertificate(epoch, commitment.height, commitment.digest, draft.bitmap, signatures)
    receipt = replace(prove_outcome(SYSTEM), chain=CertifiedChain((commitment,), certificate))
    return _make_input(receipt, genesis)


def _list_receipts() -> Examples:
    """Return the examples of receipts, which also test the rules for chains that all formats share."""
    good = prove_outcome(SWAP)
    late = prove_outcome(TIMED_OUT, decided_after=6)
    signed, unsigned = list_certificate_rows(
        "A receipt with a certificate",
        quorum_rules="proofs#proof-files.6",
        signature_rules="proofs#proof-files.7",
        build=_sign_receipt,
    )
    examples = Examples()
    examples.extend(valid=signed)
    _add_valid_receipts(examples, good, late)
    _add_receipts_without_position(examples, good, late)
    _add_malformed_receipts(examples, good)
    _add_uncertified_receipts(examples, good)
    _add_false_positions(examples, good, late)
    _add_false_outcomes(examples, good, late)
    examples.reject(
        "A receipt of epoch 2, whose committee is unknown",
        _sign_receipt(Draft(), epoch=2),
        rules="proofs#proof-files.2",
    )
    _add_publications(examples, late)
    _add_oversized_receipts(examples, good)
    _add_false_commits(examples, good, late)
    examples.extend(invalid=unsigned)
    all_but_chain = [f"Receipt.{field.name}" for field in fields(Receipt) if field.name != "chain"]
    examples.extend(invalid=list_tamperings("A receipt", "proofs#proof-files", prove_outcome(SYSTEM), *all_but_chain))
    return examples


def _add_valid_receipts(examples: Examples, good: Receipt, late: Receipt) -> None:
    """Add a receipt for each kind of item and each shape of chain."""
    examples.accept("A receipt of epoch 1", _sign_receipt(Draft(), epoch=1), rules="proofs#proof-files.2")
    examples.accept(
        "A receipt of a committed bundle with three legs",
        good,
        rules="proofs#proof-files.1 proofs#proof-files.8 proofs#proof-files.11 "
        "proofs#proof-files.12 proofs#proof-files.14",
    )
    examples.accept(
        "A receipt of a bundle that timed out six heights later",
        late,
        rules="proofs#proof-files.3 proofs#proof-files.4 proofs#proof-files.14",
    )
    examples.accept(
        "A receipt that a later height's certificate covers",
        replace(good, chain=_certify(_extend([FIRST], added=2))),
        rules="proofs#proof-files.3 proofs#proof-files.4 proofs#proof-files.5",
    )
    examples.accept("A receipt of a system item without legs", prove_outcome(SYSTEM), rules="proofs#proof-files.10")
    examples.accept(
        "A receipt of a delivery", prove_outcome(DELIVERY), rules="proofs#proof-files.9 proofs#proof-files.11"
    )
    examples.accept(
        "A receipt of an Ethereum bundle",
        _make_input(move_to_evm_network(prove_outcome(EVM_BUNDLE)), EVM_GENESIS),
        rules="proofs#proof-files.9 proofs#proof-files.11",
    )


def _add_receipts_without_position(examples: Examples, good: Receipt, late: Receipt) -> None:
    """Add receipts that prove an outcome, but not where the item was ordered."""
    bare = replace(good, kind=INVALID_ITEM_KIND, envelope=None, legs=())
    examples.accept("A receipt without a position", bare, rules="proofs#proof-files.12 proofs#proof-files.14")
    examples.reject("A receipt with legs but no position", replace(bare, legs=good.legs), rules="proofs#proof-files.12")
    examples.reject(
        "A receipt with a kind but no position", replace(bare, kind=good.kind), rules="proofs#proof-files.12"
    )
    examples.reject(
        "A receipt without a position that starts early",
        replace(late, kind=INVALID_ITEM_KIND, envelope=None, legs=()),
        rules="proofs#proof-files.12",
    )
    examples.reject(
        "A false outcome without a position", replace(bare, outcome=FALSE_COMMIT), rules="proofs#proof-files.14"
    )
    examples.reject(
        "An uncertified outcome without a position",
        replace(bare, chain=_certify([FIRST], height=6)),
        rules="proofs#proof-files.5",
    )


def _add_malformed_receipts(examples: Examples, good: Receipt) -> None:
    """Add files that do not decode as receipts."""
    rule = "proofs#proof-files.1"
    examples.reject("A receipt with a trailing byte", encode(good) + b"\0", rules=rule)
    examples.reject("A receipt with a longer array header than necessary", b"\xdc\0\x08" + encode(good)[1:], rules=rule)
    examples.reject("A receipt with another format string", ("ssq-receipt-1", *to_array(good)[1:]), rules=rule)
    examples.reject("A receipt without commitments", replace(good, chain=replace(CHAIN, commitments=())), rules=rule)


def _add_uncertified_receipts(examples: Examples, good: Receipt) -> None:
    """Add receipts for which a quorum has signed something other than their commitment."""
    chain = _certify([FIRST], height=6)
    examples.reject("A certificate that names another height", replace(good, chain=chain), rules="proofs#proof-files.5")
    chain = _certify([FIRST], epoch=1)
    examples.reject("A certificate of epoch 1", replace(good, chain=chain), rules="proofs#proof-files.5")
    chain = replace(CHAIN, commitments=(replace(FIRST, time_ms=1),))
    examples.reject("An uncertified commitment", replace(good, chain=chain), rules="proofs#proof-files.5")
    chain = _certify([FIRST], kind=SignatureKind.FINALIZE)
    examples.reject("A certificate of FINALIZE signatures", replace(good, chain=chain), rules="proofs#proof-files.7")


def _add_false_positions(examples: Examples, good: Receipt, late: Receipt) -> None:
    """Add receipts with a true outcome but a false envelope or false legs."""
    examples.reject(
        "A receipt that omits the last leg",
        replace(good, legs=good.legs[:2]),
        rules="proofs#proof-files.11 proofs#proof-files.12",
    )
    examples.reject(
        "A receipt that omits all legs", replace(good, legs=()), rules="proofs#proof-files.9 proofs#proof-files.12"
    )
    examples.reject(
        "A receipt that passes a bundle off as a system item",
        replace(good, kind=SYSTEM_ITEM_KIND, legs=()),
        rules="proofs#proof-files.8 proofs#proof-files.12",
    )
    examples.reject(
        "A receipt with another item's position",
        replace(good, envelope=late.envelope, legs=late.legs),
        rules="proofs#proof-files.12",
    )


def _add_false_outcomes(examples: Examples, good: Receipt, late: Receipt) -> None:
    """Add receipts whose outcome is too late, or is not in the block that they name."""
    examples.reject(
        "A receipt of a decision after 257 heights",
        prove_outcome(TIMED_OUT, decided_after=257),
        rules="proofs#proof-files.13",
    )
    rule = "proofs#proof-files.14"
    examples.reject("An abort that is changed to a commit", replace(late, outcome=FALSE_COMMIT), rules=rule)
    examples.reject("An abort with another fee", replace(late, outcome=replace(TIMEOUT, fee=999)), rules=rule)
    examples.reject(
        "An abort with another reason", replace(late, outcome=replace(TIMEOUT, reason="CONTENDED")), rules=rule
    )
    examples.reject("A receipt that claims an earlier decision", replace(late, decided_after=5), rules=rule)
    examples.reject("A receipt whose chain ends before the decision", replace(good, decided_after=1), rules=rule)


def _add_publications(examples: Examples, late: Receipt) -> None:
    """Add the receipt of a bundle that has waited and then committed without a verdict, and a forgery of it."""
    outcome = replace(FALSE_COMMIT, reason=NO_VERDICT)
    commitments = _extend([FIRST], late.decided_after, outcome_root=_compute_root([outcome]))
    published = replace(late, chain=_certify(commitments), outcome=outcome)
    examples.accept("A commit without a verdict is published", published, rules="A21.4")
    commitment = replace(FIRST, outcome_root=_compute_root([FALSE_COMMIT]))
    at_once = replace(late, chain=_certify([commitment]), decided_after=0, outcome=FALSE_COMMIT)
    examples.accept("A receipt of a lone external bundle that commits in its own block", at_once, rules="A21.4")
    forged = replace(published, outcome=FALSE_COMMIT)
    examples.reject("A publication that is changed to a commit", forged, rules="proofs#proof-files.14")


def _add_oversized_receipts(examples: Examples, good: Receipt) -> None:
    """Add receipts that a quorum has certified, but in which a field is at or beyond the limit of its type."""
    rule = "proofs#proof-files.1"

    def certify(status: Any, reason: str = "") -> Receipt:
        outcome = OutcomeLeaf(IDS[SWAP], status, reason, fee=1_000)
        chain = _certify([replace(FIRST, outcome_root=_compute_root([outcome]))])
        return replace(good, chain=chain, outcome=outcome, outcome_path=SINGLE_PATH)

    for status in (0, 3):
        examples.reject(f"A certified outcome with the status {status}", certify(status), rules=rule)
    examples.accept("A certified abort whose reason has 640 bytes", certify(Status.ABORT, "x" * 640), rules=rule)
    examples.reject("A certified abort whose reason has 641 bytes", certify(Status.ABORT, "x" * 641), rules=rule)
    chain = _certify(_extend([FIRST], added=4_096))
    examples.reject("A receipt with a chain of 4,097 commitments", replace(good, chain=chain), rules=rule)


def _add_false_commits(examples: Examples, good: Receipt, late: Receipt) -> None:
    """Add invalid commits that do lead to the outcome root of their commitment."""
    outcome = OutcomeLeaf(IDS[SWAP], Status.COMMIT, reason="TIMEOUT:gamma", fee=1_000)
    chain = _certify([replace(FIRST, outcome_root=_compute_root([outcome]))])
    receipt = replace(good, chain=chain, outcome=outcome, outcome_path=SINGLE_PATH)
    examples.reject("A certified COMMIT with a reason", receipt, rules="proofs#proof-files.1")

    # A forged start with a genuine end and certificate breaks only the link between them.
    genuine = _link(replace(FIRST, outcome_root=_compute_root([TIMEOUT])))
    forged = _link(replace(FIRST, outcome_root=_compute_root([FALSE_COMMIT])))
    for index, position in name_positions(3).items():
        chain = _certify(forged[: index + 1] + genuine[index + 1 :])
        receipt = replace(late, chain=chain, decided_after=index, outcome=FALSE_COMMIT)
        examples.reject(
            f"An abort that is forged into a commit before the {position} link", receipt, rules="proofs#proof-files.4"
        )


def _list_inclusions() -> Examples:
    """Return proofs that an item and all its legs are in a block."""
    good = _prove_inclusion(SWAP)
    ethereum = move_to_evm_network(_prove_inclusion(EVM_BUNDLE))
    garbage = _prove_inclusion(GARBAGE)
    examples = Examples()
    examples.accept(
        "The inclusion of a bundle with two legs on one rollup",
        good,
        rules="proofs#proof-files.8 proofs#proof-files.9 proofs#proof-files.11",
    )
    examples.accept(
        "The inclusion of an Ethereum bundle",
        _make_input(ethereum, EVM_GENESIS),
        rules="proofs#proof-files.9 proofs#proof-files.11",
    )
    examples.accept(
        "The inclusion of a malformed item with kind 0", garbage, rules="proofs#proof-files.8 proofs#proof-files.10"
    )
    examples.accept(
        "The inclusion of an assertion, which has the highest kind",
        prove_layout(kind=Assertion.KIND),
        rules="proofs#proof-files.8 proofs#proof-files.10",
    )

    examples.reject("A certified envelope of kind 11", prove_layout(kind=11), rules="proofs#proof-files.1")
    examples.reject("The inclusion of another item id", replace(garbage, item_id=fill(1)), rules="proofs#proof-files.8")
    examples.reject(
        "An envelope outside namespace 0",
        prove_layout(envelope_namespace=BETA, leg_namespaces=[ALPHA]),
        rules="proofs#proof-files.8",
    )
    examples.reject(
        "A delivery without legs", replace(_prove_inclusion(DELIVERY), legs=()), rules="proofs#proof-files.9"
    )
    examples.reject(
        "An Ethereum bundle without legs",
        _make_input(replace(ethereum, legs=()), EVM_GENESIS),
        rules="proofs#proof-files.9",
    )
    examples.reject(
        "An executor certificate with a leg",
        prove_layout(kind=VerdictList.KIND, leg_namespaces=[ALPHA]),
        rules="proofs#proof-files.10",
    )

    for index, position in name_positions(3).items():
        proof = prove_layout(leg_namespaces=put((ALPHA,) * 3, [index], 0))
        examples.reject(f"A {position} leg in namespace 0", proof, rules="proofs#proof-files.11")
    examples.reject("A proof with reordered legs", replace(good, legs=good.legs[::-1]), rules="proofs#proof-files.11")
    leg_digest, leg_position = good.legs[0]
    moved_leg = (leg_digest, replace(leg_position, namespace=BETA))
    examples.reject(
        "A leg on another rollup", replace(good, legs=(moved_leg, *good.legs[1:])), rules="proofs#proof-files.11"
    )
    return examples


def _list_lists() -> Examples:
    """Return proofs of all the leaves that a namespace has in a block."""

    def prove(namespace: int) -> ListProof:
        return ListProof(CHAIN, namespace, tuple(LEAVES[namespace]), _prove_entry(namespace).path)

    good = prove(ALPHA)
    envelopes = prove(namespace=0)
    examples = Examples(rules="proofs#proof-files.16")
    examples.accept("The list of a rollup's legs", good, rules="proofs#proof-files.15 proofs#proof-files.16")
    examples.accept("The list of all envelopes", envelopes, rules="proofs#proof-files.15 proofs#proof-files.16")

    empty_entry = NamespaceEntry(ALPHA, length=0, root=EMPTY_ROOT)
    chain = _certify([_make_commitment(batch_root=_compute_root([empty_entry]))])
    proof = ListProof(chain, ALPHA, leaves=(), entry_path=SINGLE_PATH)
    examples.reject("An empty list under a certified root", proof, rules="proofs#proof-files.15")
    for index, position in name_positions(len(good.leaves)).items():
        leaves = put(good.leaves, [index], envelopes.leaves[0])
        proof = ListProof(_certify_leaves({ALPHA: leaves}), ALPHA, leaves, SINGLE_PATH)
        examples.reject(
            f"A certified list of legs whose {position} leaf is an envelope", proof, rules="proofs#proof-files.1"
        )
    examples.reject("A list without its last leaf", replace(good, leaves=good.leaves[:-1]))
    examples.reject("A list in reverse order", replace(good, leaves=good.leaves[::-1]))
    examples.reject("A list that is attributed to another rollup", replace(good, namespace=BETA))
    examples.reject(
        "A list without a quorum", replace(good, chain=_certify([FIRST], signers=(0, 1))), rules="proofs#proof-files.6"
    )
    return examples


def _list_absences() -> Examples:
    """Return proofs that the namespaces between two entries have no leaves. `LEAVES` has 0, 1, 2, 3, 5 and 6."""

    def gap(*, before: int | None = None, after: int | None = None, leaves: Leaves = LEAVES) -> AbsenceProof:
        return AbsenceProof(
            chain=CHAIN if leaves is LEAVES else _certify_leaves(leaves),
            before=None if before is None else _prove_entry(before, leaves),
            after=None if after is None else _prove_entry(after, leaves),
        )

    good = gap(before=3, after=5)
    from_three = {namespace: leaves for namespace, leaves in LEAVES.items() if namespace >= 3}
    examples = Examples()
    examples.accept("The absence of all namespaces from an empty block", gap(leaves={}), rules="proofs#proof-files.21")
    examples.accept(
        "A gap between consecutive entries",
        good,
        rules="proofs#proof-files.17 proofs#proof-files.18 proofs#proof-files.22",
        is_sample=True,
    )
    examples.accept(
        "A gap before the first entry",
        gap(after=3, leaves=from_three),
        rules="proofs#proof-files.17 proofs#proof-files.19",
    )
    examples.accept("A gap after the last entry", gap(before=6), rules="proofs#proof-files.17 proofs#proof-files.20")

    renamed = replace(_prove_entry(3), namespace=2)
    examples.reject(
        "A gap that is widened by renaming an entry", replace(good, before=renamed), rules="proofs#proof-files.17"
    )
    examples.reject("A gap that hides an entry", gap(before=2, after=5), rules="proofs#proof-files.18")
    examples.reject("A gap before an entry that is not the first", gap(after=2), rules="proofs#proof-files.19")
    examples.reject(
        "A gap that hides only the first entry", gap(after=5, leaves=from_three), rules="proofs#proof-files.19"
    )
    examples.reject("A gap after an entry that is not the last", gap(before=5), rules="proofs#proof-files.20")
    examples.reject("A claim that a block with items is empty", gap(), rules="proofs#proof-files.21")
    examples.reject("A gap that contains no rollup", gap(before=1, after=2), rules="proofs#proof-files.22")
    examples.reject(
        "A gap without a quorum", replace(good, chain=_certify([FIRST], signers=(0, 1))), rules="proofs#proof-files.6"
    )
    return examples


def _commit_to(entry: ExecutionEntry) -> tuple[Commitment, MerklePath]:
    """Return a commitment whose exec root includes the entry, and the entry's path."""
    # A verifier sees only the hashes of the other entries, so their contents are arbitrary.
    entries: list[object] = [(namespace, 5, fill(0), EMPTY_ROOT, EMPTY_ROOT) for namespace in range(8)]
    entries[entry.namespace] = entry
    return _make_commitment(exec_root=_compute_root(entries)), _build_path(entries, entry)


def _make_deep_state() -> dict[str, int | bytes]:
    """Return a state in which `kv/0` is below three branches, in a bucket of three entries."""

    def count_shared_digits(key: str) -> int:
        return next((depth for depth in range(3) if get_digit(key, depth) != get_digit("kv/0", depth)), 3)

    def find_keys(number: int, *, shared_digits: int) -> list[str]:
        candidates = (f"kv/{suffix}" for suffix in count())
        matching = (key for key in candidates if count_shared_digits(key) == shared_digits)
        return list(islice(matching, number))

    siblings = find_keys(4, shared_digits=0) + find_keys(4, shared_digits=1) + find_keys(6, shared_digits=2)
    bucket = find_keys(3, shared_digits=3)
    return dict.fromkeys(siblings + bucket, 7)


def _prove_state(key: str, state: Mapping[str, int | bytes] = STATE, **changes: Any) -> StateProof:
    """Certify `state` as that of alpha, and prove one key. The changes then falsify the key proof."""
    entry = ExecutionEntry(ALPHA, resolved_height=4, state_root=compute_state_root(state), receipt_root=fill(1))
    commitment, path = _commit_to(entry)
    proof = KeyProof(
        namespace=ALPHA,
        key=key,
        value=state.get(key),
        tree=TreeProof.build(state, key),
        resolved_height=entry.resolved_height,
        receipt_root=entry.receipt_root,
        entry_path=path,
    )
    return StateProof(_certify([commitment]), replace(proof, **changes))


def _list_states() -> Examples:
    """Return proofs of the value or the absence of a state key."""
    bucket_rule = "proofs#proof-files.23"
    root_rule = "proofs#proof-files.24"
    good = _prove_state("kv/3")
    examples = Examples(rules=f"{bucket_rule} {root_rule}")
    examples.accept("A proof of an amount", good)
    examples.accept("A proof of bytes", _prove_state("kv/color"))
    examples.accept("A proof that a key is absent", _prove_state("kv/none"))
    examples.accept("A proof through three branches", _prove_state("kv/0", _make_deep_state()), is_sample=True)

    examples.reject("A value that differs from the bucket's", _prove_state("kv/3", value=9), rules=bucket_rule)
    examples.reject("A claim that a listed key is absent", _prove_state("kv/3", value=None), rules=bucket_rule)
    of_other_state = _prove_state("kv/3", {**STATE, "kv/3": 9})
    examples.reject("A value from another state", replace(of_other_state, chain=good.chain), rules=root_rule)
    of_other_bucket = _prove_state("kv/3", value=None, tree=TreeProof.build(STATE, "kv/0"))
    examples.reject("An absence that uses another key's bucket", of_other_bucket, rules=root_rule)
    examples.reject(
        "A value that is attributed to another rollup", _prove_state("kv/3", namespace=BETA), rules=root_rule
    )
    examples.reject("A proof with a later resolved height", _prove_state("kv/3", resolved_height=5), rules=root_rule)
    chain = _certify(list(good.chain.commitments), signers=(0, 1))
    examples.reject("A state without a quorum", replace(good, chain=chain), rules="proofs#proof-files.6")
    return examples


def _make_evm_receipt(*logs: object) -> bytes:
    """Return the receipt of a successful transaction of type 2, with no gas and an empty bloom filter."""
    return b"\x02" + bytes(rlp.encode([1, 0, bytes(256), logs]))


def _seal(transaction: bytes, *, index: int = 0) -> CommittedEvmBlock:
    """Return a block that ends with the transaction at this index. The transaction emits one log."""
    # Only the hashes of the earlier transactions and receipts matter, so they have 2 to 31 bytes.
    fillers = [bytes([2, number]).ljust(number % 32, b"\0") for number in range(index)]
    log = [bytes(20), [fill(1)], b"data"]
    transactions = (*fillers, transaction)
    receipts = (*fillers, _make_evm_receipt(log))
    header = Header(transactions_root=compute_trie_root(transactions), receipts_root=compute_trie_root(receipts))
    return CommittedEvmBlock(rlp.encode(header), transactions, receipts)


def _prove_effects(*blocks: CommittedEvmBlock) -> EffectsProof:
    """Prove the effects of the first of `TRANSACTIONS`, given a block of chain 901 and possibly one of chain 902."""
    entries = [
        ExecutionEntry(namespace, resolved_height=5, state_root=fill(0), receipt_root=EMPTY_ROOT)
        for namespace in range(8)
    ]
    for rollup, block in zip((samples.EVM, samples.OTHER_EVM), blocks, strict=False):
        entries[rollup] = entries[rollup]._replace(receipt_root=keccak(block.header))
    chain = _certify([_make_commitment(exec_root=_compute_root(entries))])
    return move_to_evm_network(EffectsProof(chain, TRANSACTIONS[0].hash, tuple(entries), blocks))


def _make_input_with_external_evm(proof: EffectsProof) -> Json:
    """Move the proof to a network whose last rollup is an external EVM rollup that has sealed a block."""
    external = replace(samples.GETH_GENESIS.rollups[-1], vm="evm")
    genesis = replace(GENESIS, rollups=(*EVM_GENESIS.rollups[:-1], external))
    entries = (*proof.entries[:-1], proof.entries[-1]._replace(receipt_root=fill(3)))
    commitment = _make_commitment(genesis_hash=genesis.hash, exec_root=_compute_root(entries))
    chain = _certify([commitment], genesis=genesis)
    return _make_input(replace(proof, chain=chain, entries=entries), genesis)


def _list_effects() -> Examples:
    """Return proofs of what a transaction on chain 901 has done there and on chain 902."""
    transaction, unrelated = TRANSACTIONS
    system_transaction = encode_system_transaction(902, 901, transaction.hash)
    source = _seal(transaction.raw)
    remote = _seal(system_transaction)
    good = _prove_effects(source, remote)

    def forge_remote(**changes: Any) -> EffectsProof:
        return replace(good, blocks=(source, replace(remote, **changes)))

    examples = Examples(rules="evm#effects-proofs.1 evm#effects-proofs.2 evm#effects-proofs.3 evm#effects-proofs.4")
    examples.accept(
        "A transaction at whose height the other chain sealed no block",
        _prove_effects(source),
        rules="evm#effects-proofs.2",
    )
    examples.accept("A transaction that is alone in its blocks", good)
    examples.accept(
        "A transaction that changed another chain",
        _prove_effects(_seal(transaction.raw, index=2), remote),
        is_sample=True,
    )
    examples.accept(
        "A transaction at index 130, whose key in the trie has two bytes",
        _prove_effects(_seal(transaction.raw, index=130)),
        rules="evm#effects-proofs.3",
    )
    examples.accept(
        "A transaction beside an external EVM rollup, whose block the file omits",
        _make_input_with_external_evm(good),
        rules="evm#effects-proofs.2",
    )
    examples.accept(
        "A transaction that did not change the other chain's block",
        _prove_effects(source, _seal(unrelated.raw)),
        rules="evm#effects-proofs.4",
    )

    examples.reject(
        "Effects whose entries hide a block",
        replace(_prove_effects(source), chain=good.chain),
        rules="evm#effects-proofs.1",
    )
    examples.reject(
        "Effects that omit the other chain's block", replace(good, blocks=(source,)), rules="evm#effects-proofs.2"
    )
    examples.reject(
        "Effects whose blocks are swapped", replace(good, blocks=(remote, source)), rules="evm#effects-proofs.2"
    )
    examples.reject(
        "Effects that omit a log", forge_remote(receipts=(_make_evm_receipt(),)), rules="evm#effects-proofs.3"
    )
    examples.reject(
        "Effects that replace the system transaction",
        forge_remote(transactions=(unrelated.raw,)),
        rules="evm#effects-proofs.3",
    )
    examples.reject(
        "Effects with an empty transaction",
        forge_remote(transactions=(system_transaction, b"")),
        rules="evm#effects-proofs.3",
    )
    examples.reject(
        "Effects of an absent transaction", replace(good, transaction_hash=fill(7)), rules="evm#effects-proofs.4"
    )
    examples.reject(
        "Effects of a system transaction",
        replace(good, transaction_hash=keccak(system_transaction)),
        rules="evm#effects-proofs.4",
    )
    return examples


def make_certificate_file(certificate: ExecutorCertificate) -> CertificateFile:
    """Return the proof file that contains the certificate."""
    bitmap = encode_signers(certificate.signers)
    return CertificateFile(certificate.attestation, bitmap, certificate.differences, certificate.signatures)


def _attest(attestation: Any, signers: tuple[int, ...] = (0, 2)) -> CertificateFile:
    """Return a file that executors of gamma have signed. A verdict is first put into a list of its own."""
    if isinstance(attestation, BundleVerdict):
        attestation = samples.make_list(attestation)
    return make_certificate_file(samples.certify(attestation, signers))


def _list_signature_examples() -> Examples:
    """Return certificate files that differ in who has signed what."""

    def build(draft: Draft) -> Json:
        genesis, certificate = certify_as_executors(draft)
        file = CertificateFile(certificate.attestation, draft.bitmap, differences=(), signatures=certificate.signatures)
        return _make_input(file, genesis)

    signed, unsigned = list_certificate_rows(
        "A heartbeat",
        quorum_rules="proofs#proof-files.25",
        signature_rules="proofs#proof-files.26",
        build=build,
        of_executors=True,
    )
    examples = Examples(rules="proofs#proof-files.1 proofs#proof-files.26")
    examples.extend(signed, unsigned)
    for reason, certificates in list_certificates().items():
        add = examples.reject if reason else examples.accept
        for subject, certificate in certificates.items():
            add(subject, make_certificate_file(certificate))
    return examples


def _list_certificates() -> Examples:
    """Return certificate files with each kind of attestation."""
    format_rule = "proofs#proof-files.1"
    signers_rule = "proofs#proof-files.25"
    signatures_rule = "proofs#proof-files.26"
    yes = BundleVerdict(
        rollup=EXTERNAL,
        bundle_id=fill(1),
        verdict=Verdict.YES,
        reason="",
        outputs=((0, "amount", 5),),
        assumption=fill(2),
    )
    no = replace(yes, verdict=Verdict.NO, reason="TOO_LOW@legs[0]", outputs=())
    root = RootAttestation(EXTERNAL, height=9, resolved_height=8, state_root=fill(1), receipt_root=fill(2))
    results = (Applied(fill(2), TRANSFER), Void(fill(3)))
    assertion = Assertion(EXTERNAL, height=9, segment=0, start_root=fill(1), results=results)
    sorted_outputs = ((2, "b", 5), (10, "a", 5))
    signature_examples = _list_signature_examples()

    examples = Examples(rules=f"{signers_rule} {signatures_rule}")
    examples.accept("A verdict by two of three executors", _attest(yes))
    examples.accept("A YES with outputs of leg 2 and then leg 10", _attest(replace(yes, outputs=sorted_outputs)))
    examples.extend(valid=signature_examples.valid)
    examples.accept("An assertion by two of three executors", _attest(assertion))
    examples.accept("A NO by two of three executors", _attest(no))
    examples.accept(
        "A heartbeat by all executors", _attest(HeartbeatAttestation(EXTERNAL, height=9), signers=(0, 1, 2))
    )
    examples.accept("A root by two of three executors", _attest(root))
    examples.accept("A root that is resolved up to its own height", _attest(replace(root, resolved_height=root.height)))

    examples.reject("A verdict by one of three executors", _attest(yes, signers=(1,)), rules=signers_rule)
    examples.reject("A verdict with a signer beyond the executors", _attest(yes, signers=(0, 3)), rules=signers_rule)
    examples.reject("A signed NO with outputs", _attest(replace(no, outputs=yes.outputs)), rules=format_rule)
    unsorted = replace(yes, outputs=sorted_outputs[::-1])
    examples.reject("A YES with outputs of leg 10 and then leg 2", _attest(unsorted), rules=format_rule)
    constraints = Constraints()
    constraints.add_rules("A signed YES", format_rule, replace(yes, outputs=((0, "a", 5), (0, "b", 5))))
    constraints.add_rules("A signed root", format_rule, root)
    constraints.add("A signed assertion", format_rule, assertion)
    examples.extend(invalid=constraints.invalid, convert=_attest)
    examples.reject("A verdict for an embedded rollup", _attest(replace(yes, rollup=ALPHA)), rules=signers_rule)
    changed = samples.make_list(replace(yes, outputs=()))
    examples.reject(
        "A verdict whose output has changed", replace(_attest(yes), attestation=changed), rules=signatures_rule
    )
    examples.extend(invalid=signature_examples.invalid)
    return examples


def get_sample_file(layout: Any) -> Any:
    """Return a typical valid file of a format."""
    if layout is Receipt:
        return prove_outcome(SWAP)
    listers = {
        InclusionProof: _list_inclusions,
        ListProof: _list_lists,
        AbsenceProof: _list_absences,
        EffectsProof: _list_effects,
        CertificateFile: _list_certificates,
    }
    examples = listers[layout]()
    return examples.sample


def _describe_inclusion(proof: InclusionProof | Receipt, _: Genesis) -> Json:
    legs = [
        {"rollup": position.namespace, "digest": to_hex(digest), "index": position.leaf_path.index}
        for digest, position in proof.legs
    ]
    return {"item_id": to_hex(proof.item_id), "index": proof.envelope and proof.envelope.leaf_path.index, "legs": legs}


def _describe_receipt(receipt: Receipt, genesis: Genesis) -> Json:
    height = receipt.chain.commitments[receipt.decided_after].height
    outcome = {"status": receipt.outcome.status.name, "reason": receipt.outcome.reason, "decided_height": str(height)}
    if receipt.outcome.status is Status.COMMIT and receipt.outcome.reason == NO_VERDICT:
        outcome |= {"status": "PUBLISHED", "reason": ""}
    outcome["fee"] = str(receipt.outcome.fee)
    return {**_describe_inclusion(receipt, genesis), **outcome}


def _describe_state(file: StateProof, _: Genesis) -> Json:
    proof = file.key_proof
    value = to_hex(proof.value) if isinstance(proof.value, bytes) else proof.value and str(proof.value)
    return {
        "namespace": proof.namespace,
        "key": proof.key,
        "value": value,
        "resolved_height": str(proof.resolved_height),
    }


def _make_handler(
    name: str,
    layout: Any,
    facts: str,
    describe: Callable[[Any, Genesis], Json],
    list_examples: Callable[[], Examples],
    network: Genesis = GENESIS,
) -> Handler:
    """Return the handler of one file format. `describe` returns what a valid file proves, and `facts` documents that.

    An example is a file or a whole input. The sample, or the first valid file if the sample is a whole input, is also
    tampered with and given longer chains.
    """

    @samples.report_validity
    def run(given: Json) -> Json:
        genesis = samples.read_genesis(given)
        proof = verify_file(from_hex(given["file"]), layout, genesis)
        height = {} if layout is CertificateFile else {"height": str(proof.chain.commitments[0].height)}
        return {**height, **describe(proof, genesis)}

    def list_cases() -> list[Case]:
        examples = list_examples()
        candidates = [examples.sample, *(example.value for example in examples.valid)]
        good = next(value for value in candidates if isinstance(value, layout))
        examples.extend(invalid=list_tamperings("A file", "proofs#proof-files", good, f"{layout.__name__}.chain"))
        if layout is not CertificateFile:
            add_longer_chains(examples, good, network, is_complete=layout is Receipt)
        return examples.to_cases(
            run, lambda value: value if isinstance(value, dict) else _make_input(value, network), find_in_object
        )

    description = f"""Verify a file of the format {layout.KIND} (proofs.md, "Proof files").
        {"" if layout is CertificateFile else samples.KNOWN_EPOCHS}
        Input: {{genesis, file}}, both encoded. Output: {{valid: false}}, or {{valid: true}} with the proven facts:
        {facts}"""
    return Handler(name, "\n".join(filter(str.strip, description.splitlines())), run, list_cases)


@samples.report_validity
def _verify_data(given: Json) -> Json:
    proof = decode(from_hex(given["proof"]), DataProof)
    commitment = decode(from_hex(given["commitment"]), Commitment)
    published = [
        {"bundle_id": to_hex(bundle_id), "leg": index, "entries": [to_hex(entry) for entry in leg.entries]}
        for bundle_id, index, leg in proof.verify(given["rollup"], commitment, from_hex(given["network_id"]))
    ]
    return {"published": published}


def _list_leg_receipts(bundle_id: bytes, status: Status, leg_indices: Iterable[int]) -> list[object]:
    """Return the leaves of a receipt root for legs without outputs."""
    return [(bundle_id, index, status, ()) for index in leg_indices]


def _prove_data(*bundles: Any, receipts: Iterable[object], rollup: int = DATA, **changes: Any) -> Json:
    """Return the input for a proof that lists `bundles`, in a block that has `receipts`. Changes falsify the entry."""
    entry = ExecutionEntry(DATA, resolved_height=5, state_root=fill(0), receipt_root=_compute_root(receipts))
    commitment, path = _commit_to(entry)
    return {
        "network_id": to_hex(GENESIS.network_id),
        "rollup": rollup,
        "commitment": to_wire(replace(commitment, genesis_hash=fill(1))),
        "proof": to_wire(DataProof(entry._replace(**changes), path, bundles)),
    }


def _list_data_cases() -> list[Case]:
    """Return proofs of the entries that a block has published on a data rollup."""
    entry_rule = "proofs#data-proofs.1"
    id_rule = "proofs#data-proofs.2"
    root_rule = "proofs#data-proofs.3"
    transfer = make_leg()
    post = make_leg(DATA, operations=(), entries=(b"first", b"second"))
    bundle = samples.make_bundle(transfer, post)
    committed = replace(CommittedBundle(*to_array(bundle)[1:]), legs=(transfer.digest, post))
    aborted = AbortedBundle(fill(9), leg_indices=(0, 2))
    commit_receipts = _list_leg_receipts(bundle.id, Status.COMMIT, leg_indices=[1])
    abort_receipts = _list_leg_receipts(aborted.id, Status.ABORT, aborted.leg_indices)
    prove = partial(_prove_data, receipts=abort_receipts + commit_receipts)

    examples = Examples(rules=root_rule)
    examples.accept("A proof that nothing was published", prove(receipts=[]))
    examples.accept("A proof of one committed bundle", prove(committed, receipts=commit_receipts))
    examples.accept(
        "A proof of one aborted and one committed bundle",
        prove(aborted, committed),
        rules=f"{entry_rule} {id_rule} {root_rule} A23b.2",
    )
    examples.reject("A proof for another rollup", prove(aborted, committed, rollup=ALPHA), rules=entry_rule)
    examples.reject(
        "A proof with a forged empty receipt root", prove(receipt_root=EMPTY_ROOT), rules=f"{entry_rule} A23b.1"
    )
    shortened = replace(committed, legs=(transfer.digest, replace(post, entries=(b"first",))))
    examples.reject("A proof that drops an entry", prove(aborted, shortened), rules=id_rule)
    examples.reject("A proof with another payer", prove(aborted, replace(committed, payer=samples.BOB)), rules=id_rule)
    examples.reject("A proof that omits a bundle", prove(aborted))
    examples.reject("A proof with reordered bundles", prove(committed, aborted))
    examples.reject(
        "A proof that reports a commit as an abort", prove(aborted, AbortedBundle(bundle.id, leg_indices=(1,)))
    )
    hidden = replace(committed, legs=(transfer.digest, post.digest))
    examples.reject("A proof that hides a leg as a digest", prove(aborted, hidden))

    first = AbortedBundle(fill(7), leg_indices=(0, 1, 2))
    last = AbortedBundle(fill(8), leg_indices=(0, 1, 2))
    receipts = [
        *_list_leg_receipts(first.id, Status.ABORT, first.leg_indices),
        *commit_receipts,
        *_list_leg_receipts(last.id, Status.ABORT, last.leg_indices),
    ]
    three_bundles = prove(first, committed, last, receipts=receipts)
    examples.accept("A proof of three bundles", three_bundles)
    tampered = list_tamperings("A proof", "proofs#data-proofs", decode(from_hex(three_bundles["proof"]), DataProof))
    examples.extend(invalid=tampered, convert=lambda proof: three_bundles | {"proof": to_wire(proof)})

    posts = samples.make_bundle(post, replace(post, entries=()), replace(post, entries=(b"third",)))
    receipts = _list_leg_receipts(posts.id, Status.COMMIT, leg_indices=range(3))
    examples.accept(
        "A proof of a bundle with three legs, of which one has no entries,",
        prove(CommittedBundle(*to_array(posts)[1:]), receipts=receipts),
        rules=f"{root_rule} A23.1",
    )
    return examples.to_cases(_verify_data)


_POSITION = """height (decimal), item_id, index (the item's position in the block), and legs, a list of
    {rollup, digest, index (the leg's position in that rollup's list)}"""
HANDLERS = [
    _make_handler(
        "receipt_proof",
        Receipt,
        f"{_POSITION}, status (COMMIT, PUBLISHED or ABORT), reason (of an abort), fee and decided_height (decimal).",
        _describe_receipt,
        _list_receipts,
    ),
    _make_handler("inclusion_proof", InclusionProof, f"{_POSITION}.", _describe_inclusion, _list_inclusions),
    _make_handler(
        "list_proof",
        ListProof,
        "height (decimal), namespace, and leaves (each encoded).",
        lambda proof, _: {"namespace": proof.namespace, "leaves": [to_hex(leaf) for leaf in proof.leaves]},
        _list_lists,
    ),
    _make_handler(
        "absence_proof",
        AbsenceProof,
        "height (decimal), and namespaces, which lists those of 0 and the genesis rollups that are in the gap.",
        lambda proof, genesis: {"namespaces": proof.list_namespaces(genesis)},
        _list_absences,
    ),
    _make_handler(
        "state_proof",
        StateProof,
        "height and resolved_height (decimal), namespace, key, and value (a decimal amount, hex bytes or null).",
        _describe_state,
        _list_states,
    ),
    _make_handler(
        "effects_proof",
        EffectsProof,
        "height (decimal), and transactions (the hash of the transaction, then those of its system transactions).",
        lambda proof, genesis: {
            "transactions": [to_hex(transaction) for transaction in proof.list_transactions(genesis)]
        },
        _list_effects,
        EVM_GENESIS,
    ),
    _make_handler(
        "executor_certificate",
        CertificateFile,
        "attestation_digest, and executors (the signers' names in index order).",
        lambda file, genesis: {
            "attestation_digest": to_hex(file.attestation.digest),
            "executors": [
                genesis.get_rollup(file.attestation.rollup).executors[signer].name
                for signer in decode_signers(file.signer_bitmap)
            ],
        },
        _list_certificates,
    ),
    Handler(
        "data_proof",
        """Verify a data proof under a trusted commitment (proofs.md, "Data proofs").
        Input: {network_id, rollup, commitment, proof}, of which the last two are encoded.
        Output: {valid: false}, or {valid: true, published: [{bundle_id, leg, entries}]} for the legs with entries.""",
        _verify_data,
        _list_data_cases,
    ),
]

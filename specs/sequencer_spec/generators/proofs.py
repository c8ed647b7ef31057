"""Vectors for proof files and data proofs. A forgery differs from a valid file only in what its name states."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import fields, replace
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
from sequencer_spec.generators.samples import ALPHA, BETA, DATA, EXTERNAL, GENESIS, TRANSFER, fill, make_leg, to_wire
from sequencer_spec.generators.variants import Constraints, Rows, list_tamperings, name_positions, put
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
    Position,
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
)
from sequencer_spec.types.bundle import Operation
from sequencer_spec.types.commitment import (
    Commitment,
    CommitmentCertificate,
    EnvelopeLeaf,
    ExecutionEntry,
    LegLeaf,
    compute_batch_root,
    list_namespace_entries,
)
from sequencer_spec.types.committee import make_committee
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import compute_item_id, get_item_kind, list_leaves, list_legs
from sequencer_spec.types.outcome import OutcomeLeaf, Status
from sequencer_spec.types.steps import Applied, Void

Leaves: TypeAlias = Mapping[int, Sequence[bytes]]

EMPTY_ROOT = compute_root([])
TERMS = EvmTerms(1_800_000_000)
TRANSACTIONS = samples.bind(TERMS, samples.make_transaction(), samples.make_transaction("bob", chain_id=902))
SWAP, TIMED_OUT, SYSTEM, DELIVERY, EVM_BUNDLE, GARBAGE = range(6)
ITEMS = [
    encode(samples.sign_bundle(samples.make_bundle(make_leg(), make_leg(BETA, signer=samples.BOB), make_leg()))),
    encode(samples.sign_bundle(samples.make_bundle(make_leg(EXTERNAL), sequence=1, decide_within=6))),
    encode(samples.sign_bundle(samples.make_bundle(make_leg(0, Operation("pay", (samples.BOB, 9))), sequence=2))),
    TRANSFER.item_bytes,
    encode((7, TERMS, [transaction.raw for transaction in TRANSACTIONS])),
    b"garbage",
]
"""The block at height 5. The rollups 4 and 7 have no legs in it."""
CHECKED = [(item, TRANSFER if item == ITEMS[DELIVERY] else check_item(item, GENESIS)) for item in ITEMS]
IDS = [compute_item_id(*checked) for checked in CHECKED]
LEAVES = list_leaves(CHECKED)
COMMITS = sorted(OutcomeLeaf(IDS[index], Status.COMMIT, "", 1_000) for index in (SWAP, SYSTEM, DELIVERY, EVM_BUNDLE))
TIMEOUT = OutcomeLeaf(IDS[TIMED_OUT], Status.ABORT, "TIMEOUT:gamma", 1_000)
STATE: dict[str, int | bytes] = {"kv/color": b"blue", **{f"kv/{number}": number + 1 for number in range(20)}}


def _make_commitment(**changes: Any) -> Commitment:
    names = (GENESIS.hash, 0, 5, fill(0x22), GENESIS.time_ms + 5_000, fill(0x21), GENESIS.committee.digest)
    return replace(Commitment(*names, EMPTY_ROOT, EMPTY_ROOT, EMPTY_ROOT, fill(0x88)), **changes)


def _extend(commitments: list[Commitment], added: int = 1, **changes: Any) -> list[Commitment]:
    """Append commitments of empty blocks, and apply the changes to the last."""
    result = list(commitments)
    for _ in range(added):
        last = result[-1]
        result.append(_make_commitment(height=last.height + 1, parent=last.digest, time_ms=last.time_ms + 1))
    return [*result[:-1], replace(result[-1], **changes)]


def _certify(commitments: list[Commitment], kind: int = SignatureKind.COMMITMENT, **options: Any) -> CertifiedChain:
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


def list_chain_rows(good: Any, genesis: Genesis = GENESIS, *, is_complete: bool = False) -> tuple[Rows, Rows]:
    """Return a file with longer chains, which are signed although they have a fault at one position.

    Every format gets the false parents. With `is_complete`, it gets the faults of every other rule too.
    """
    first = good.chain.commitments[0]
    rule = "objects#proof-files"

    def build(faulty: int | None = None, **changes: Any) -> Any:
        return replace(good, chain=_certify(_link(first, faulty, **changes), genesis=genesis))

    invalid: Rows = []
    for i, position in name_positions(3).items():
        invalid.append(
            (f"A chain whose {position} link names another parent", f"{rule}.4", build(i + 1, parent=fill(1)))
        )
        for text, height in (("skips", first.height + i + 2), ("repeats", first.height + i)) if is_complete else ():
            invalid.append((f"A chain whose {position} link {text} a height", f"{rule}.3", build(i + 1, height=height)))
    others = {"genesis_hash": fill(1), "validators_hash": fill(1), "epoch": 1} if is_complete else {}
    for i, position in name_positions(4).items():
        for field, value in others.items():
            subject = f"A chain whose {position} commitment has another {field}"
            invalid.append((subject, f"{rule}.2", build(i, **{field: value})))
    return [("A file with a chain of four commitments", f"{rule}.3 {rule}.4", build())], invalid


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


def _locate(namespace: int, leaf: object, leaves: Leaves = LEAVES) -> Position:
    path = MerklePath.build(leaves[namespace], leaves[namespace].index(encode(leaf)))
    return Position(namespace, path, _prove_entry(namespace, leaves).path)


def _prove_inclusion(index: int) -> InclusionProof:
    kind = get_item_kind(CHECKED[index][1])
    item_id = IDS[index]
    legs = list_legs(CHECKED[index][1])
    located = [(leg, _locate(rollup, LegLeaf(item_id, i, len(legs), leg))) for i, (rollup, leg) in enumerate(legs)]
    return InclusionProof(CHAIN, kind, item_id, _locate(0, EnvelopeLeaf(kind, item_id)), tuple(located))


def _prove_kind(kind: int) -> InclusionProof:
    """Return the proof of an envelope that is alone in its block."""
    leaves = {0: [encode(envelope := EnvelopeLeaf(kind, fill(1)))]}
    chain = _certify([_make_commitment(batch_root=compute_batch_root(leaves))])
    return InclusionProof(chain, kind, fill(1), _locate(0, envelope, leaves), ())


def prove_layout(kind: int, envelope_namespace: int, *leg_namespaces: int) -> InclusionProof:
    """Return a proof from a certified block with any layout. The item's id is `fill(1)`, and each leg's `fill(2)`."""
    envelope = EnvelopeLeaf(kind, fill(1))
    legs = [(key, LegLeaf(fill(1), i, len(leg_namespaces), fill(2))) for i, key in enumerate(leg_namespaces)]
    leaves = {envelope_namespace: [encode(envelope)]}
    for namespace, leg in legs:
        leaves.setdefault(namespace, []).append(encode(leg))
    chain = _certify([_make_commitment(batch_root=compute_batch_root(leaves))])
    located = tuple((fill(2), _locate(namespace, leg, leaves)) for namespace, leg in legs)
    return InclusionProof(chain, kind, fill(1), _locate(envelope_namespace, envelope, leaves), located)


def prove_outcome(index: int, decided_after: int = 0) -> Receipt:
    """Return a valid receipt for one of `ITEMS`."""
    outcomes = [TIMEOUT] if decided_after else COMMITS
    proof = _prove_inclusion(index)
    (outcome,) = (leaf for leaf in outcomes if leaf.bundle_id == IDS[index])
    chain = _certify(_extend([FIRST], decided_after, outcome_root=_compute_root(outcomes)))
    return Receipt(
        chain, decided_after, proof.kind, outcome, _build_path(outcomes, outcome), proof.envelope, proof.legs
    )


def _give(file: object, genesis: Genesis = GENESIS) -> Json:
    return {"genesis": to_wire(genesis), "file": to_wire(file)}


_UNLESS_CHAIN = tuple(f"Receipt.{field.name}" for field in fields(Receipt)[1:])


def _list_receipts() -> tuple[Rows, Rows]:
    good = prove_outcome(SWAP)
    late = prove_outcome(TIMED_OUT, 6)
    system = prove_outcome(SYSTEM)
    commit = OutcomeLeaf(IDS[TIMED_OUT], Status.COMMIT, "", 1_000)

    def chain(commitments: list[Commitment], **options: Any) -> Receipt:
        return replace(good, chain=_certify(commitments, **options))

    def sign(draft: Draft, epoch: int = 0) -> Json:
        genesis = draft.set_committee(samples.SMALL_GENESIS)
        committee = make_committee(genesis.hash, epoch, genesis.committee.validators)
        commitment = replace(FIRST, genesis_hash=genesis.hash, epoch=epoch, validators_hash=committee.digest)
        subject = (commitment.height, commitment.digest)
        signatures = draft.sign(genesis.hash, epoch, SignatureKind.COMMITMENT, *subject)
        certificate = CommitmentCertificate(epoch, *subject, draft.bitmap, signatures)
        return _give(replace(system, chain=CertifiedChain((commitment,), certificate)), genesis)

    def decide(outcome: OutcomeLeaf) -> Receipt:
        proof = chain([replace(FIRST, outcome_root=_compute_root([outcome]))])
        return replace(proof, outcome=outcome, outcome_path=MerklePath(0, 1, ()))

    def forge(index: int) -> Receipt:
        """Replace the decision under a genuine certificate, which breaks only the link after it."""
        genuine = _certify(_link(replace(FIRST, outcome_root=_compute_root([TIMEOUT]))))
        false = [*_link(replace(FIRST, outcome_root=_compute_root([commit])))[: index + 1]]
        commitments = (*false, *genuine.commitments[index + 1 :])
        return replace(late, chain=replace(genuine, commitments=commitments), decided_after=index, outcome=commit)

    bare = replace(good, kind=0, envelope=None, legs=())
    signed, unsigned = list_certificate_rows("A receipt with a certificate", "6", "7", sign)
    return [
        *signed,
        ("A receipt of epoch 1", "2", sign(Draft(), 1)),
        ("A receipt of a committed bundle with three legs", "1 8 11 12 14", good),
        ("A receipt of a bundle that timed out six heights later", "3 4 14", late),
        ("A receipt that a later height's certificate covers", "3 4 5", chain(_extend([FIRST], 2))),
        ("A receipt of a system item without legs", "10", prove_outcome(SYSTEM)),
        ("A receipt of a delivery", "9 11", prove_outcome(DELIVERY)),
        ("A receipt of an Ethereum bundle", "9 11", prove_outcome(EVM_BUNDLE)),
        ("A receipt without a position", "12 14", bare),
    ], [
        ("A receipt with legs but no position", "12", replace(bare, legs=good.legs)),
        ("A receipt with a kind but no position", "12", replace(bare, kind=good.kind)),
        ("A receipt without a position that starts early", "12", replace(late, kind=0, envelope=None, legs=())),
        ("A false outcome without a position", "14", replace(bare, outcome=commit)),
        ("An uncertified outcome without a position", "5", replace(bare, chain=_certify([FIRST], height=6))),
        ("A receipt with a trailing byte", "1", encode(good) + b"\0"),
        ("A receipt with a longer array header than necessary", "1", b"\xdc\0\x08" + encode(good)[1:]),
        ("A receipt with another format string", "1", ("ssq-receipt-1", *to_array(good)[1:])),
        ("A receipt without commitments", "1", replace(good, chain=replace(CHAIN, commitments=()))),
        ("A certificate that names another height", "5", chain([FIRST], height=6)),
        ("A certificate of epoch 1", "5", chain([FIRST], epoch=1)),
        (
            "An uncertified commitment",
            "5",
            replace(good, chain=replace(CHAIN, commitments=(replace(FIRST, time_ms=1),))),
        ),
        ("A certificate of FINALIZE signatures", "7", chain([FIRST], kind=SignatureKind.FINALIZE)),
        ("A receipt that omits the last leg", "11 12", replace(good, legs=good.legs[:2])),
        ("A receipt that omits all legs", "9 12", replace(good, legs=())),
        ("A receipt that passes a bundle off as a system item", "8 12", replace(good, kind=6, legs=())),
        ("A receipt with another item's position", "12", replace(good, envelope=late.envelope, legs=late.legs)),
        ("A receipt of a decision after 257 heights", "13", prove_outcome(TIMED_OUT, 257)),
        (
            "An abort that is changed to a commit",
            "14",
            replace(late, outcome=OutcomeLeaf(IDS[1], Status.COMMIT, "", 1_000)),
        ),
        ("An abort with another fee", "14", replace(late, outcome=replace(TIMEOUT, fee=999))),
        ("An abort with another reason", "14", replace(late, outcome=replace(TIMEOUT, reason="CONTENDED"))),
        ("A receipt that claims an earlier decision", "14", replace(late, decided_after=5)),
        ("A receipt whose chain ends before the decision", "14", replace(good, decided_after=1)),
        ("A receipt of epoch 2, whose committee is unknown", "2", sign(Draft(), 2)),
        (
            "A certified COMMIT with a reason",
            "1",
            decide(OutcomeLeaf(IDS[SWAP], Status.COMMIT, "TIMEOUT:gamma", 1_000)),
        ),
        *(
            (f"An abort that is forged into a commit before the {position} link", "4", forge(i))
            for i, position in name_positions(3).items()
        ),
        *unsigned,
        *list_tamperings("A receipt", "objects#proof-files", system, *_UNLESS_CHAIN),
    ]


def _list_inclusions() -> tuple[Rows, Rows]:
    good = _prove_inclusion(SWAP)
    first, second, third = good.legs
    return [
        ("The inclusion of a bundle with two legs on one rollup", "8 9 11", good),
        ("The inclusion of an Ethereum bundle", "9 11", _prove_inclusion(EVM_BUNDLE)),
        ("The inclusion of a malformed item with kind 0", "8 10", _prove_inclusion(GARBAGE)),
        ("The inclusion of an assertion, which has the highest kind", "8 10", _prove_kind(10)),
    ], [
        ("A certified envelope of kind 11", "1", _prove_kind(11)),
        ("The inclusion of another item id", "8", replace(_prove_inclusion(GARBAGE), item_id=fill(1))),
        ("An envelope outside namespace 0", "8", prove_layout(1, BETA, ALPHA)),
        ("A delivery without legs", "9", replace(_prove_inclusion(DELIVERY), legs=())),
        ("An Ethereum bundle without legs", "9", replace(_prove_inclusion(EVM_BUNDLE), legs=())),
        ("An executor certificate with a leg", "10", prove_layout(2, 0, ALPHA)),
        *(
            (f"A {position} leg in namespace 0", "11", prove_layout(1, 0, *put((ALPHA,) * 3, [i], 0)))
            for i, position in name_positions(3).items()
        ),
        ("A proof with reordered legs", "11", replace(good, legs=(third, second, first))),
        (
            "A leg on another rollup",
            "11",
            replace(good, legs=((first[0], replace(first[1], namespace=2)), second, third)),
        ),
    ]


def _list_lists() -> tuple[Rows, Rows]:
    good, envelopes = (ListProof(CHAIN, key, tuple(LEAVES[key]), _prove_entry(key).path) for key in (ALPHA, 0))
    empty = _certify([_make_commitment(batch_root=_compute_root([(ALPHA, 0, EMPTY_ROOT)]))])

    def list_envelope_at(index: int) -> ListProof:
        leaves = put(good.leaves, [index], envelopes.leaves[0])
        chain = _certify([_make_commitment(batch_root=compute_batch_root({ALPHA: leaves}))])
        return ListProof(chain, ALPHA, leaves, MerklePath(0, 1, ()))

    return [("The list of a rollup's legs", "15 16", good), ("The list of all envelopes", "15 16", envelopes)], [
        ("An empty list under a certified root", "15", ListProof(empty, ALPHA, (), MerklePath(0, 1, ()))),
        *(
            (f"A certified list of legs whose {position} leaf is an envelope", "1", list_envelope_at(i))
            for i, position in name_positions(len(good.leaves)).items()
        ),
        ("A list without its last leaf", "16", replace(good, leaves=good.leaves[:-1])),
        ("A list in reverse order", "16", replace(good, leaves=good.leaves[::-1])),
        ("A list that is attributed to another rollup", "16", replace(good, namespace=BETA)),
        ("A list without a quorum", "6", replace(good, chain=_certify([FIRST], signers=(0, 1)))),
    ]


def _list_absences() -> tuple[Rows, Rows]:
    def gap(before: int | None, after: int | None) -> AbsenceProof:
        return AbsenceProof(
            CHAIN, *(None if neighbour is None else _prove_entry(neighbour) for neighbour in (before, after))
        )

    later = {namespace: leaves for namespace, leaves in LEAVES.items() if namespace >= 3}
    later_chain = _certify([_make_commitment(batch_root=compute_batch_root(later))])
    return [
        ("A gap between consecutive entries", "17 18 22", gap(3, 5)),
        ("A gap before the first entry", "17 19", AbsenceProof(later_chain, None, _prove_entry(3, later))),
        ("A gap after the last entry", "17 20", gap(6, None)),
        (
            "The absence of all namespaces from an empty block",
            "21",
            AbsenceProof(_certify([_make_commitment()]), None, None),
        ),
    ], [
        (
            "A gap that is widened by renaming an entry",
            "17",
            replace(gap(3, 5), before=replace(_prove_entry(3), namespace=2)),
        ),
        ("A gap that hides an entry", "18", gap(2, 5)),
        ("A gap before an entry that is not the first", "19", gap(None, 2)),
        ("A gap that hides only the first entry", "19", AbsenceProof(later_chain, None, _prove_entry(5, later))),
        ("A gap after an entry that is not the last", "20", gap(5, None)),
        ("A claim that a block with items is empty", "21", gap(None, None)),
        ("A gap that contains no rollup", "22", gap(1, 2)),
        ("A gap without a quorum", "6", replace(gap(3, 5), chain=_certify([FIRST], signers=(0, 1)))),
    ]


def _commit_to(entry: ExecutionEntry) -> tuple[Commitment, MerklePath]:
    """Return a commitment whose exec root includes the entry, and the entry's path."""
    entries = [entry if key == entry.namespace else (key, 5, fill(0), EMPTY_ROOT, EMPTY_ROOT) for key in range(8)]
    return _make_commitment(exec_root=_compute_root(entries)), _build_path(entries, entry)


def _make_deep_state() -> dict[str, int | bytes]:
    """Return a state in which `kv/0` is below three branches, in a bucket of three entries."""

    def count_shared_digits(key: str) -> int:
        return next((depth for depth in range(3) if get_digit(key, depth) != get_digit("kv/0", depth)), 3)

    def find(digits: int, number: int) -> Iterable[str]:
        return islice((key for key in map("kv/{}".format, count()) if count_shared_digits(key) == digits), number)

    return dict.fromkeys([*find(0, 4), *find(1, 4), *find(2, 6), *find(3, 3)], 7)


def _list_states() -> tuple[Rows, Rows]:
    commitment, path = _commit_to(ExecutionEntry(ALPHA, 4, compute_state_root(STATE), fill(1)))

    def prove(key: str, state: Mapping[str, int | bytes] = STATE, **changes: Any) -> StateProof:
        proof = KeyProof(ALPHA, key, state.get(key), TreeProof.build(state, key), 4, fill(1), path)
        return StateProof(_certify([commitment]), replace(proof, **changes))

    deep = _make_deep_state()
    deep_commitment, deep_path = _commit_to(ExecutionEntry(ALPHA, 4, compute_state_root(deep), fill(1)))
    nested = replace(prove("kv/0", deep, entry_path=deep_path), chain=_certify([deep_commitment]))
    return [
        ("A proof through three branches", "23 24", nested),
        ("A proof of an amount", "23 24", prove("kv/3")),
        ("A proof of bytes", "23 24", prove("kv/color")),
        ("A proof that a key is absent", "23 24", prove("kv/none")),
    ], [
        ("A value that differs from the bucket's", "23", prove("kv/3", value=9)),
        ("A claim that a listed key is absent", "23", prove("kv/3", value=None)),
        ("A value from another state", "24", prove("kv/3", {**STATE, "kv/3": 9})),
        (
            "An absence that uses another key's bucket",
            "24",
            prove("kv/3", value=None, tree=TreeProof.build(STATE, "kv/0")),
        ),
        ("A value that is attributed to another rollup", "24", prove("kv/3", namespace=BETA)),
        ("A proof with a later resolved height", "24", prove("kv/3", resolved_height=5)),
        ("A state without a quorum", "6", replace(prove("kv/3"), chain=_certify([commitment], signers=(0, 1)))),
    ]


def _list_effects() -> tuple[Rows, Rows]:
    def make_receipt(*logs: object) -> bytes:
        return b"\x02" + bytes(rlp.encode([1, 0, bytes(256), logs]))

    def seal(raw: bytes, others: int = 0) -> CommittedEvmBlock:
        """The other transactions precede `raw`. Only their hashes matter, so they have 2 to 31 bytes."""
        transactions = (*(bytes([2, number]).ljust(number % 32, b"\0") for number in range(others)), raw)
        receipts = (*transactions[:-1], make_receipt([bytes(20), [fill(1)], b"data"]))
        header = Header(transactions_root=compute_trie_root(transactions), receipts_root=compute_trie_root(receipts))
        return CommittedEvmBlock(rlp.encode(header), transactions, receipts)

    def prove(*blocks: CommittedEvmBlock) -> EffectsProof:
        rollups = (rollup.id for rollup in GENESIS.rollups if rollup.chain_id in (901, 902))
        roots = {key: keccak(block.header) for key, block in zip(rollups, blocks, strict=False)}
        entries = tuple(ExecutionEntry(key, 5, fill(0), roots.get(key, EMPTY_ROOT)) for key in range(8))
        return EffectsProof(_certify([_make_commitment(exec_root=_compute_root(entries))]), digest, entries, blocks)

    def forge(**changes: Any) -> EffectsProof:
        return replace(good, blocks=(source, replace(remote, **changes)))

    digest = keccak(TRANSACTIONS[0].raw)
    system = encode_system_transaction(902, 901, digest)
    source = seal(TRANSACTIONS[0].raw)
    remote = seal(system)
    good = prove(source, remote)
    outer = replace(GENESIS, rollups=(*GENESIS.rollups[:-1], replace(GENESIS.rollups[-1], vm="evm")))
    entries = put(good.entries, [-1], good.entries[-1]._replace(receipt_root=fill(3)))
    beside = _make_commitment(genesis_hash=outer.hash, exec_root=_compute_root(entries))
    beside_outer = _give(replace(good, chain=_certify([beside], genesis=outer), entries=entries), outer)
    return [
        ("A transaction that changed another chain", "27 28 29 30", prove(seal(TRANSACTIONS[0].raw, 2), remote)),
        ("A transaction that is alone in its blocks", "27 28 29 30", good),
        (
            "A transaction at index 130, whose key in the trie has two bytes",
            "29",
            prove(seal(TRANSACTIONS[0].raw, 130)),
        ),
        ("A transaction beside an external EVM rollup, whose block the file omits", "28", beside_outer),
        ("A transaction at whose height the other chain sealed no block", "28", prove(source)),
        ("A transaction that did not change the other chain's block", "30", prove(source, seal(TRANSACTIONS[1].raw))),
    ], [
        ("Effects whose entries hide a block", "27", replace(prove(source), chain=good.chain)),
        ("Effects that omit the other chain's block", "28", replace(good, blocks=(source,))),
        ("Effects whose blocks are swapped", "28", replace(good, blocks=(remote, source))),
        ("Effects that omit a log", "29", forge(receipts=(make_receipt(),))),
        ("Effects that replace the system transaction", "29", forge(transactions=(TRANSACTIONS[1].raw,))),
        ("Effects with an empty transaction", "29", forge(transactions=(system, b""))),
        ("Effects of an absent transaction", "30", replace(good, transaction_hash=fill(7))),
        ("Effects of a system transaction", "30", replace(good, transaction_hash=keccak(system))),
    ]


def _list_certificates() -> tuple[Rows, Rows]:
    verdict = BundleVerdict(EXTERNAL, fill(1), Verdict.YES, "", ((0, "amount", 5),), fill(2))

    def sign(attestation: Any, signers: tuple[int, ...] = (0, 2)) -> CertificateFile:
        if isinstance(attestation, BundleVerdict):
            attestation = samples.make_list(attestation)
        return make_file(samples.certify(attestation, signers))

    def make_file(certificate: ExecutorCertificate) -> CertificateFile:
        bitmap = encode_signers(certificate.signers)
        return CertificateFile(certificate.attestation, bitmap, certificate.differences, certificate.signatures)

    def build(draft: Draft) -> Json:
        genesis, certificate = certify_as_executors(draft)
        return _give(CertificateFile(certificate.attestation, draft.bitmap, (), certificate.signatures), genesis)

    constraints = Constraints()
    assertion = Assertion(EXTERNAL, 9, 0, fill(1), (Applied(fill(2), TRANSFER), Void(fill(3))))
    constraints.add_rules("A signed YES", "1", replace(verdict, outputs=((0, "a", 5), (0, "b", 5))))
    root = RootAttestation(EXTERNAL, 9, 8, fill(1), fill(2))
    constraints.add_rules("A signed root", "1", root)
    constraints.add("A signed assertion", "1", assertion)
    refusal = replace(verdict, verdict=Verdict.NO, reason="TOO_LOW@legs[0]")
    by_leg = ((2, "b", 5), (10, "a", 5))
    signed, unsigned = list_certificate_rows("A heartbeat", "25", "26", build, of_executors=True)
    for reason, certificates in list_certificates().items():
        rows = unsigned if reason else signed
        rows.extend((subject, "1 26", make_file(certificate)) for subject, certificate in certificates)
    return [
        ("A verdict by two of three executors", "25 26", sign(verdict)),
        ("A YES with outputs of leg 2 and then leg 10", "25 26", sign(replace(verdict, outputs=by_leg))),
        *signed,
        ("An assertion by two of three executors", "25 26", sign(assertion)),
        ("A NO by two of three executors", "25 26", sign(replace(refusal, outputs=()))),
        ("A heartbeat by all executors", "25 26", sign(HeartbeatAttestation(EXTERNAL, 9), (0, 1, 2))),
        ("A root by two of three executors", "25 26", sign(root)),
        ("A root that is resolved up to its own height", "25 26", sign(replace(root, resolved_height=root.height))),
    ], [
        ("A verdict by one of three executors", "25", sign(verdict, (1,))),
        ("A verdict with a signer beyond the executors", "25", sign(verdict, (0, 3))),
        ("A signed NO with outputs", "1", sign(refusal)),
        ("A YES with outputs of leg 10 and then leg 2", "1", sign(replace(verdict, outputs=by_leg[::-1]))),
        *((subject, rules, sign(attestation)) for subject, rules, attestation in constraints.invalid),
        ("A verdict for an embedded rollup", "25", sign(replace(verdict, rollup=ALPHA))),
        (
            "A verdict whose output has changed",
            "26",
            replace(sign(verdict), attestation=samples.make_list(replace(verdict, outputs=()))),
        ),
        *unsigned,
    ]


def get_sample_file(layout: Any) -> Any:
    """Return the first valid file of a format."""
    listers = (_list_inclusions, _list_lists, _list_absences, _list_effects, _list_certificates)
    files = (file for list_rows in listers for _, _, file in list_rows()[0])
    return prove_outcome(SWAP) if layout is Receipt else next(file for file in files if isinstance(file, layout))


def _describe_inclusion(proof: InclusionProof | Receipt, _: Genesis) -> Json:
    legs = [
        {"rollup": position.namespace, "digest": to_hex(digest), "index": position.leaf_path.index}
        for digest, position in proof.legs
    ]
    return {"item_id": to_hex(proof.item_id), "index": proof.envelope and proof.envelope.leaf_path.index, "legs": legs}


def _describe_receipt(receipt: Receipt, genesis: Genesis) -> Json:
    height = receipt.chain.commitments[receipt.decided_after].height
    outcome = {"status": receipt.outcome.status.name, "reason": receipt.outcome.reason, "decided_height": str(height)}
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
    list_rows: Callable[[], tuple[Rows, Rows]],
) -> Handler:
    """Return the handler of one file format. The rules of a row are numbers within the section "Proof files".

    The value of a row is a file or a whole input. The first valid file is also tampered with and given longer chains.
    """

    @samples.report_validity
    def run(given: Json) -> Json:
        genesis = samples.read_genesis(given)
        proof = verify_file(from_hex(given["file"]), layout, genesis)
        height = {} if layout is CertificateFile else {"height": str(proof.chain.commitments[0].height)}
        return {**height, **describe(proof, genesis)}

    def list_cases() -> list[Case]:
        valid, invalid = list_rows()
        good = next(file for _, _, file in valid if isinstance(file, layout))
        invalid += list_tamperings("A file", "objects#proof-files", good, f"{layout.__name__}.chain")
        if layout is not CertificateFile:
            linked, unlinked = list_chain_rows(good, is_complete=layout is Receipt)
            valid = valid + linked
            invalid = invalid + unlinked
        cases = samples.list_validity_cases(run, lambda row: row if type(row) is dict else _give(row), valid, invalid)
        return samples.expand_rules("objects#proof-files", cases)

    description = f"""Verify a file of the format {layout.KIND} (objects.md, "Proof files").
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


def _list_data_cases() -> list[Case]:
    leg = make_leg(DATA, operations=(), entries=(b"first", b"second"))
    bundle = samples.make_bundle(make_leg(), leg)
    committed = replace(CommittedBundle(*to_array(bundle)[1:]), legs=(make_leg().digest, leg))
    aborted = AbortedBundle(fill(9), (0, 2))
    receipts = [(fill(9), 0, Status.ABORT, ()), (fill(9), 2, Status.ABORT, ()), (bundle.id, 1, Status.COMMIT, ())]

    def prove(*bundles: Any, root: bytes = _compute_root(receipts), rollup: int = DATA, **changes: Any) -> Json:
        entry = ExecutionEntry(DATA, 5, fill(0), root)
        commitment, path = _commit_to(entry)
        proof = DataProof(entry._replace(**changes), path, bundles)
        given = {"network_id": to_hex(GENESIS.network_id), "rollup": rollup}
        return given | {"commitment": to_wire(replace(commitment, genesis_hash=fill(1))), "proof": to_wire(proof)}

    entry, ids, root = (f"objects#data-proofs.{number}" for number in (1, 2, 3))
    forged = replace(committed, legs=(make_leg().digest, replace(leg, entries=(b"first",))))
    valid = [
        ("A proof of one aborted and one committed bundle", f"{entry} {ids} {root}", prove(aborted, committed)),
        ("A proof that nothing was published", root, prove(root=EMPTY_ROOT)),
    ]
    invalid = [
        ("A proof for another rollup", entry, prove(aborted, committed, rollup=ALPHA)),
        ("A proof with a forged empty receipt root", entry, prove(receipt_root=EMPTY_ROOT)),
        ("A proof that drops an entry", ids, prove(aborted, forged)),
        ("A proof with another payer", ids, prove(aborted, replace(committed, payer=samples.BOB))),
        ("A proof that omits a bundle", root, prove(aborted)),
        ("A proof with reordered bundles", root, prove(committed, aborted)),
        ("A proof that reports a commit as an abort", root, prove(aborted, AbortedBundle(bundle.id, (1,)))),
        (
            "A proof that hides a leg as a digest",
            root,
            prove(aborted, replace(committed, legs=(make_leg().digest, leg.digest))),
        ),
    ]
    aborts = [AbortedBundle(fill(number), (0, 1, 2)) for number in (7, 8)]
    first, last = ([(aborted.id, index, Status.ABORT, ()) for index in aborted.leg_indices] for aborted in aborts)
    three = prove(aborts[0], committed, aborts[1], root=_compute_root([*first, receipts[-1], *last]))
    valid.append(("A proof of three bundles", root, three))
    posts = samples.make_bundle(leg, replace(leg, entries=()), replace(leg, entries=(b"third",)))
    posted = _compute_root((posts.id, index, Status.COMMIT, ()) for index in range(3))
    several = prove(CommittedBundle(*to_array(posts)[1:]), root=posted)
    valid.append(("A proof of a bundle with three legs, of which one has no entries,", f"{root} A23.1", several))
    for subject, rules, proof in list_tamperings(
        "A proof", "objects#data-proofs", decode(from_hex(three["proof"]), DataProof)
    ):
        invalid.append((subject, rules, three | {"proof": to_wire(proof)}))
    return samples.list_validity_cases(_verify_data, lambda given: given, valid, invalid)


_POSITION = """height (decimal), item_id, index (the item's position in the block), and legs, a list of
    {rollup, digest, index (the leg's position in that rollup's list)}"""
HANDLERS = [
    _make_handler(
        "receipt_proof",
        Receipt,
        f"{_POSITION}, status (COMMIT or ABORT), reason, fee and decided_height (both decimal).",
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
        """Verify a data proof under a trusted commitment (objects.md, "Data proofs").
        Input: {network_id, rollup, commitment, proof}, of which the last two are encoded.
        Output: {valid: false}, or {valid: true, published: [{bundle_id, leg, entries}]} for the legs with entries.""",
        _verify_data,
        _list_data_cases,
    ),
]

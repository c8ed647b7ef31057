"""Vectors for the verification of exports, and of the genesis that continues one (U2, U3)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from sequencer_spec.continuation.exports import Export, verify_export
from sequencer_spec.continuation.genesis import name_predecessor, verify_genesis
from sequencer_spec.encoding import U64_MAX, InvalidError, decode, encode
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.samples import ALPHA, BOB, EXTERNAL, fill, to_wire
from sequencer_spec.signatures import SignatureKind, encode_signers
from sequencer_spec.snapshots import Baseline, PendingRecord, Snapshot, list_in_tree_order, split_chunks
from sequencer_spec.state_tree import TreeProof
from sequencer_spec.types.epoch_change import EpochChange, L1Certificate
from sequencer_spec.types.genesis import Genesis, GenesisValidator, Plugin, Security
from sequencer_spec.types.l1 import L1Config
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.parameters import Parameters

States = dict[int, State]
HEIR = GenesisValidator("heir", samples.get_key("heir"), 1, "", "", "", l1_address=b"\1" * 20)
DESCRIPTION = """
    Verify the encoded `export` against the predecessor's encoded `genesis` (U2). `trust` is null or {epoch, digest}.
    Output: {valid: false}, or {valid: true, predecessor} with the encoding of that field of a recovery (U3). If the
    input has `continuation`, which is an encoded genesis, the output of a valid export is instead
    {valid: true, continues}, which tells whether that genesis may follow (U3).
    """


@samples.report_validity
def _run(given: Json) -> Json:
    trust = given["trust"] and (given["trust"]["epoch"], from_hex(given["trust"]["digest"]))
    export = verify_export(samples.read_genesis(given), decode(from_hex(given["export"]), Export), trust)
    if "continuation" not in given:
        return {"predecessor": to_wire(name_predecessor(export))}
    try:
        verify_genesis(decode(from_hex(given["continuation"]), Genesis), export)
    except InvalidError:
        return {"continues": False}
    return {"continues": True}


def _export(n: Network, changes: Sequence[EpochChange] = (), snapshot: Snapshot | None = None) -> Export:
    """Return the export of the newest block, or of a snapshot that `certify_with` has made for it."""
    snapshot = snapshot or n.ledger.take_snapshot()
    commitment = snapshot.decided[-1][0]
    return Export(split_chunks(changes), n.headers[-1], commitment, n.certify(commitment), encode(snapshot))


def _add_entries(snapshot: Snapshot, added: States) -> Snapshot:
    states = {namespace: snapshot.states[namespace] | entries for namespace, entries in added.items()}
    chunks = {namespace: split_chunks(list_in_tree_order(state)) for namespace, state in states.items()}
    namespaces = tuple(
        replace(stored, state=chunks.get(stored.namespace, stored.state)) for stored in snapshot.namespaces
    )
    proof = snapshot.baseline.proof and TreeProof.build((snapshot.states | states)[0], "baseline")
    return replace(snapshot, namespaces=namespaces, baseline=replace(snapshot.baseline, proof=proof))


def certify_with(n: Network, added: States, *pending: PendingRecord) -> Snapshot:
    """Return a snapshot with further entries and pending items, and with a commitment that covers them."""
    snapshot = replace(_add_entries(n.ledger.take_snapshot(), added), pending=split_chunks(pending))
    *earlier, (commitment, outcomes) = snapshot.decided
    commitment = replace(commitment, exec_root=snapshot.exec_root, pending_root=snapshot.pending_root)
    return replace(snapshot, commitment_digest=commitment.digest, decided=(*earlier, (commitment, outcomes)))


def _make_case(
    name: str, rules: str, n: Network, export: Export, refused: str = "", trust: Any = None, **fields: Any
) -> Case:
    """Return a case after checking that the specification refuses it for a reason that contains `refused`, if any."""
    reason = ""
    try:
        verified = verify_export(n.genesis, decode(encode(export), Export), trust)
        if "continuation" in fields:
            verify_genesis(decode(encode(fields["continuation"]), Genesis), verified)
    except InvalidError as error:
        reason = str(error)
    assert (refused in reason, bool(refused)) == (True, bool(reason)), f"{name}: {reason}"
    given = {"genesis": to_wire(n.genesis), "export": to_wire(export)}
    trusted = {"trust": trust and {"epoch": trust[0], "digest": to_hex(trust[1])}}
    return Case(name, rules, given | trusted | {key: to_wire(value) for key, value in fields.items()}, bool(refused))


def _list_proofs() -> Iterator[Case]:
    n = Network(epoch_ms=2_000)
    n.grow(1)
    early = _export(n)
    n.grow(3)
    first = n.end_epoch(0)
    second = n.end_epoch(1)
    yield _make_case("A closing block needs no change of its own", "U2.2", n, _export(n, [first]))
    yield _make_case("The changes may end with the commitment itself", "U2.2", n, _export(n, [first, second]))
    n.grow(1)
    export = _export(n, [first, second])
    trust = (1, second.commitment.digest)
    yield _make_case(
        "An export that includes the trusted epoch is valid", "U2.1 U2.3 U2.4 S12.1", n, export, trust=trust
    )
    for subject, other in (("contradicts", (0, fill(9))), ("ends before", (2, fill(9)))):
        name = f"An export that {subject} the trusted epoch is invalid"
        yield _make_case(name, "U2.1", n, export, trust=other, refused="no trusted epoch")

    snapshot = n.ledger.take_snapshot()
    proof = snapshot.baseline.proof
    system, *others = snapshot.baseline.states
    forged = Baseline(proof, (system, *others[:-1], (*others[-1][:2], ((("transit/0", b"x"),),))))
    for subject, baseline in (
        ("no baseline", Baseline(None, ())),
        ("a baseline without a proof", Baseline(None, (system, *others))),
        ("an altered claim index", forged),
        ("a forged proof of its baseline", replace(forged, proof=TreeProof((("baseline", forged.root or 1),), ()))),
        (
            "a true baseline with a forged proof",
            Baseline(TreeProof((("baseline", snapshot.baseline.root or 1),), ()), (system, *others)),
        ),
        ("a baseline that omits a state", Baseline(proof, tuple(others))),
    ):
        altered = replace(export, snapshot=encode(replace(snapshot, baseline=baseline)))
        yield _make_case(f"An export with {subject} is invalid", "S12.2", n, altered, refused="baseline")

    def certify(**changes: Any) -> Export:
        return replace(export, certificate=replace(export.certificate, **changes))

    def alter(added: States) -> Export:
        return replace(export, snapshot=encode(_add_entries(n.ledger.take_snapshot(), added)))

    weak = [n.end_epoch(epoch, (0, 1)) for epoch in (0, 1)]
    signatures = export.certificate.signatures
    other_root = n.certify_height(5, exec_root=fill(9))

    old_signatures = n.sign_quorum(SignatureKind.COMMITMENT, 1, 5, export.commitment.digest)[1]
    for subject, rules, refused, invalid in (
        ("whose first change lacks a quorum", "U2.1", "quorum", _export(n, [weak[0], second])),
        ("whose last change lacks a quorum", "U2.1", "quorum", _export(n, [first, weak[1]])),
        ("without the first change", "U2.1", "epoch", _export(n, [second])),
        ("with changes in the wrong order", "U2.1", "epoch", _export(n, [second, first])),
        ("without any change", "U2.2", "last change", _export(n)),
        ("without the last change", "U2.2", "last change", _export(n, [first])),
        ("whose changes go beyond its block", "U2.2", "last change", replace(early, epoch_changes=((first,),))),
        ("with the certificate of another commitment", "U2.3", "another", replace(export, certificate=other_root)),
        ("certified by two of four", "U2.3", "quorum", certify(signer_bitmap=b"\3", signatures=signatures[:2])),
        ("with a forged signature", "U2.3", "signature", certify(signatures=(*signatures[:2], signatures[0]))),
        ("certified in an earlier epoch", "U2.3", "epoch", certify(epoch=1, signatures=old_signatures)),
        ("with another header", "U2", "header", replace(export, header=replace(export.header, time_ms=1))),
        ("with an altered fee balance", "U2.4", "wrong states", alter({0: {f"deposit/{BOB.hex()}": 10**12}})),
        ("with a further key on a rollup", "U2.4", "wrong states", alter({ALPHA: {"kv/a": 1}})),
        ("with the snapshot of another block", "U2.4", "another commitment", replace(export, snapshot=early.snapshot)),
    ):
        yield _make_case(f"An export {subject} is invalid", rules, n, invalid, refused=refused)


def _list_pending() -> Iterator[Case]:
    n = Network(rollups=(samples.GENESIS.get_rollup(EXTERNAL),))
    n.grow(1)
    deposit = replace(samples.TRANSFER, source=0, destination=EXTERNAL)
    participants = ((EXTERNAL, 21, (), None, ()),)
    snapshot = certify_with(
        n, {}, PendingRecord(None, deposit, 1, 0, 0, 1, 21, Status.PENDING, False, 0, 0, participants)
    )
    yield _make_case("An export needs only the root of an external rollup", "U2.4", n, _export(n, snapshot=snapshot))
    export = _export(n, snapshot=replace(snapshot, pending=()))
    yield _make_case("An export that omits a pending item is invalid", "U2.4", n, export, refused="pending")


def _make_genesis_case(n: Network, export: Export, subject: str, rules: str, refused: str, **changes: Any) -> Case:
    predecessor = name_predecessor(verify_export(n.genesis, export, None))
    new = replace(n.genesis, time_ms=export.commitment.time_ms, validators=(HEIR,), predecessor=predecessor)
    name = f"A genesis with {subject} {'cannot' if refused else 'can'} continue the export"
    return _make_case(name, rules, n, export, refused=refused, continuation=replace(new, **changes))


def _list_fixed_fields() -> Iterator[Case]:
    attested = replace(samples.GENESIS.get_rollup(EXTERNAL), vm="counter", plugin=Plugin("1", False))
    secured = replace(attested, id=9, name="secured", executors=samples.list_executors("secured-", 1))
    secured = replace(secured, security=Security.OPTIMISTIC, gas_per_second=4_000_000)
    n = Network(rollups=(attested, secured))
    n.grow(1)
    alpha = n.genesis.rollups[0]
    newer = Plugin("2", False)
    case = partial(_make_genesis_case, n, _export(n))
    changed = replace(alpha, state_quota=9_000), replace(attested, plugin=newer), secured
    free: dict[str, Any] = {"name": "next", "parameters": Parameters(upload_deposit=1), "allowed_validators": (BOB,)}
    yield case("every permitted change", "U3.1 U3.2", "", rollups=changed, **free)
    for subject, rollups in (
        ("another initial state", (replace(alpha, state=()), attested, secured)),
        ("other executors", (alpha, replace(attested, executors=attested.executors[:1]), secured)),
        ("another version of a secured plug-in", (alpha, attested, replace(secured, plugin=newer))),
        ("a further plug-in", (replace(alpha, vm="counter", plugin=newer), attested, secured)),
        ("one plug-in less", (alpha, replace(attested, vm="transfer", plugin=None), secured)),
        ("one rollup less", (alpha, attested)),
    ):
        yield case(subject, "U3.2", "rollups", rollups=rollups)
    fixed = {
        "fee_balances": (),
        "l1": L1Config(1, bytes(20)),
        "is_development": True,
        "ethereum_state": (("c/", b"a"),),
    }
    for field, value in fixed.items():
        yield case(f"a change of {field}", "U3.2", field, **{field: value})
    predecessor = name_predecessor(verify_export(n.genesis, _export(n), None))
    named: dict[str, Any] = {
        "commitment": replace(predecessor.commitment, parent=fill(9)),
        "committees": ((HEIR.to_validator(0),),) * 2,
    }
    named |= {"first_founder_id": 3, "network_id": fill(9), "first_time_ms": 1, "first_parameters": free["parameters"]}
    for field in named:
        other = replace(predecessor, **{field: named[field]})
        yield case(f"a predecessor that differs in {field}", "U3.1", "predecessor", predecessor=other)


def _list_state_checks() -> Iterator[Case]:
    n = Network(has_l1=True, epoch_ms=1_000)
    n.grow(1)
    signatures = tuple(n.make_l1_vote(peer).signature for peer in PEERS)
    change = replace(n.end_epoch(0), l1_certificate=L1Certificate(n.ledger.bridge, encode_signers(PEERS), signatures))
    yield _make_genesis_case(n, _export(n, [change]), "an L1 and the last checkpoint", "U3.3", "")
    yield _make_genesis_case(n, _export(n), "an L1 but without the last checkpoint", "U3.3", "checkpoint")

    n = Network(epoch_ms=1_000)
    n.grow(1)
    yield _make_genesis_case(n, _export(n), "neither an L1 nor the last checkpoint", "U3.3", "")
    n = Network(has_l1=True)
    n.grow(1)

    def case(subject: str, rules: str, refused: str, system: State, **changes: Any) -> Case:
        return _make_genesis_case(n, _export(n, (), certify_with(n, {0: system})), subject, rules, refused, **changes)

    old = n.genesis.committee.validators[0]
    key = HEIR.public_key.hex()
    for subject, rules, refused, heir in (
        ("an old consensus key", "U3.4", "old key", replace(HEIR, public_key=old.public_key)),
        ("an old L1 key", "U3.4", "old key", replace(HEIR, l1_address=old.l1_address)),
        ("the name of another account", "U3.5", "name", replace(HEIR, name=old.name)),
        ("an old name and its account", "U3.5", "", replace(HEIR, name=old.name, account=old.account)),
    ):
        yield case(subject, rules, refused, {}, validators=(heir,))
    hosted = (replace(HEIR, open="home"),)
    yield case(
        "a host of its own account", "U3.4", "", {"key/host/home": HEIR.public_key + bytes(24)}, validators=hosted
    )
    yield case("a host of another account", "U3.4", "old key", {"key/host/home": BOB + bytes(24)}, validators=hosted)
    yield case("an executor's key", "U3.4", "old key", {f"key/executor/{key}": BOB})
    yield case("a slashed account", "U3.5", "slashed", {f"stake/{key}": bytes(32) + b"\1"})
    parameters = replace(n.genesis.parameters, upload_deposit=1)
    yield case("another deposit during an upload", "U3.2", "", {"upload_deposits": 5}, parameters=parameters)
    powers = HEIR.power + sum(validator.power for validator in n.genesis.validators)
    units = U64_MAX - powers * n.genesis.parameters.stake_unit - sum(amount for _, amount in n.genesis.fee_balances)
    yield case("the largest supply", "U3.6", "", {"burned": units})
    yield case("a supply beyond 64 bits", "U3.6", "supply", {"burned": units + 1})
    rich = replace(HEIR, account=old.account)
    burned = units + n.genesis.parameters.stake_unit + 1
    yield case("a surplus stake and a supply beyond 64 bits", "U3.6", "supply", {"burned": burned}, validators=(rich,))
    yield case("just enough gas for the registered rollups", "U3.7", "", {"rollup_budgets": 1})
    yield case("too little gas for the registered rollups", "U3.7", "gas", {"rollup_budgets": 2})


def _list_upgrades() -> Iterator[Case]:
    n = Network(epoch_ms=1_000)
    n.grow(1)
    export = _export(n, (), certify_with(n, {0: {"rollup_budgets": 2, "upload_deposits": 5}}))
    predecessor = name_predecessor(verify_export(n.genesis, export, None), is_recovery=False)
    current, following = predecessor.committees
    unit = n.genesis.parameters.stake_unit

    def case(subject: str, rules: str, refused: str, **changes: Any) -> Case:
        changes = {"validators": n.genesis.validators, "predecessor": predecessor} | changes
        return _make_genesis_case(n, export, f"the elected committees and {subject}", rules, refused, **changes)

    yield case(
        "another deposit and too little gas", "U3.8 U3.9", "", parameters=Parameters(upload_deposit=1, stake_unit=unit)
    )
    yield case("a lower stake unit", "U3.9", "", parameters=Parameters(stake_unit=unit - 1))
    yield case("a higher stake unit", "U3.9", "stake unit", parameters=Parameters(stake_unit=unit + 1))
    yield case("another name", "U3.8", "name", name="next")
    yield case("other founders", "U3.8", "founders", validators=(HEIR,))
    yield case("a later time", "U3.8", "time", time_ms=export.commitment.time_ms + 1)
    yield case("new ids", "U3.1", "predecessor", predecessor=replace(predecessor, first_founder_id=4))
    smaller = replace(predecessor, committees=(current, following[1:]))
    yield case("one member less", "U3.1", "predecessor", predecessor=smaller)


def _list_cases() -> list[Case]:
    return [*_list_proofs(), *_list_pending(), *_list_fixed_fields(), *_list_state_checks(), *_list_upgrades()]


HANDLERS = [Handler("export", DESCRIPTION, _run, _list_cases)]

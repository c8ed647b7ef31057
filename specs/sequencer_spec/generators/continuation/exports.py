"""Vectors for the verification of exports, and for the state and the genesis that follow from them (U2, U3, U5)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.continuation.exports import ExecutorState, Export, compute_signing_bytes, verify_exports
from sequencer_spec.continuation.inheritance import derive_states, name_predecessor, verify_genesis
from sequencer_spec.continuation.states import States, encode_states, hash_states
from sequencer_spec.encoding import InvalidError, decode, encode
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.continuation.states import render_states
from sequencer_spec.generators.replication.network import PEERS, STAKE_UNIT, Network
from sequencer_spec.generators.samples import ALICE, ALPHA, BETA, BOB, CAROL, EXTERNAL, fill, make_leg, to_wire
from sequencer_spec.signatures import SignatureKind, encode_signers, sign
from sequencer_spec.snapshots import PendingRecord, Snapshot, list_in_tree_order, split_chunks
from sequencer_spec.types.bundle import AccessMode, Bundle, Operation
from sequencer_spec.types.epoch_change import EpochChange, L1Certificate
from sequencer_spec.types.genesis import Genesis, RollupKind
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.transfer import Transfer

DESCRIPTION = """
    Verify the encoded `exports` against the predecessor's encoded `genesis` (U2). `trust` is null or {epoch, digest}.
    Output: {valid: false}, or {valid: true, state_hash, states} for the inherited state (U3). `states` has the entries
    by namespace id, with amounts as decimal strings. If the input has `continuation`, which is an encoded genesis, the
    output of a valid export is instead {valid: true, continues}, which tells whether that genesis may follow (U3, U5).
    """


@samples.report_validity
def _run(given: Json) -> Json:
    trust = given["trust"] and (given["trust"]["epoch"], from_hex(given["trust"]["digest"]))
    exports = [decode(from_hex(each), Export) for each in given["exports"]]
    export = verify_exports(samples.read_genesis(given), exports, trust)
    if "continuation" not in given:
        states = derive_states(export)
        return {"state_hash": to_hex(hash_states(encode_states(states))), "states": render_states(states)}
    try:
        verify_genesis(decode(from_hex(given["continuation"]), Genesis), export)
    except InvalidError:
        return {"continues": False}
    return {"continues": True}


def _export(n: Network, changes: Sequence[EpochChange] = (), snapshot: Snapshot | None = None) -> Export:
    """Return the export of the newest block, or of a snapshot that `_certify_with` has made for it."""
    snapshot = snapshot or n.ledger.take_snapshot()
    commitment = snapshot.decided[-1][0]
    return Export(split_chunks(changes), n.headers[-1], commitment, n.certify(commitment), encode(snapshot), None)


def _add_entries(snapshot: Snapshot, added: States) -> Snapshot:
    states = {namespace: snapshot.states[namespace] | entries for namespace, entries in added.items()}
    chunks = {namespace: split_chunks(list_in_tree_order(state)) for namespace, state in states.items()}
    namespaces = tuple(replace(each, state=chunks.get(each.namespace, each.state)) for each in snapshot.namespaces)
    return replace(snapshot, namespaces=namespaces)


def _certify_with(n: Network, added: States, *pending: PendingRecord) -> Snapshot:
    """Return a snapshot with further entries and pending items, and with a commitment that covers them."""
    snapshot = replace(_add_entries(n.ledger.take_snapshot(), added), pending=split_chunks(pending))
    *earlier, (commitment, outcomes) = snapshot.decided
    commitment = replace(commitment, exec_root=snapshot.exec_root, pending_root=snapshot.pending_root)
    return replace(snapshot, commitment_digest=commitment.digest, decided=(*earlier, (commitment, outcomes)))


def _make_case(
    name: str, rules: str, n: Network, *exports: Export, refused: str = "", trust: Any = None, **fields: Any
) -> Case:
    """Return a case after checking that the specification refuses it for a reason that contains `refused`, if any."""
    reason = ""
    try:
        verified = verify_exports(n.genesis, [decode(encode(each), Export) for each in exports], trust)
        if "continuation" in fields:
            verify_genesis(decode(encode(fields["continuation"]), Genesis), verified)
    except InvalidError as error:
        reason = str(error)
    assert (refused in reason, bool(refused)) == (True, bool(reason)), f"{name}: {reason}"
    given = {"genesis": to_wire(n.genesis), "exports": [*map(to_wire, exports)]}
    trusted = {"trust": trust and {"epoch": trust[0], "digest": to_hex(trust[1])}}
    return Case(name, rules, given | trusted | {key: to_wire(value) for key, value in fields.items()}, bool(refused))


def _list_proofs() -> Iterator[Case]:
    n = Network(epoch_ms=2_000)
    n.grow(1)
    early = _export(n)
    n.grow(3)
    first, second = n.end_epoch(0), n.end_epoch(1)
    yield _make_case("A closing block needs no change of its own", "U2.2", n, _export(n, [first]))
    yield _make_case("The changes may end with the commitment itself", "U2.2", n, _export(n, [first, second]))
    n.grow(1)
    export, trust = _export(n, [first, second]), (1, second.commitment.digest)
    yield _make_case("An export that includes the trusted epoch is valid", "U2.1 U2.3 U2.4", n, export, trust=trust)
    for subject, other in (("contradicts", (0, fill(9))), ("ends before", (2, fill(9)))):
        name = f"An export that {subject} the trusted epoch is invalid"
        yield _make_case(name, "U2.1", n, export, trust=other, refused="no trusted epoch")

    def certify(**changes: Any) -> Export:
        return replace(export, certificate=replace(export.certificate, **changes))

    def alter(added: States) -> Export:
        return replace(export, snapshot=encode(_add_entries(n.ledger.take_snapshot(), added)))

    weak = [n.end_epoch(epoch, (0, 1)) for epoch in (0, 1)]
    signatures, other_root = export.certificate.signatures, n.certify_height(5, exec_root=fill(9))

    old_signatures = n.sign_quorum(SignatureKind.COMMITMENT, 1, 5, export.commitment.digest)[1]
    for subject, rules, refused, invalid in (
        ("whose first change lacks a quorum", "U2.1", "quorum", _export(n, [weak[0], second])),
        ("whose last change lacks a quorum", "U2.1", "quorum", _export(n, [first, weak[1]])),
        ("without the first change", "U2.1", "epoch", _export(n, [second])),
        ("with changes in the wrong order", "U2.1", "epoch", _export(n, [second, first])),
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


def _sign_state(export: Export, executor: str, state: State, rollup: int = EXTERNAL, **changes: Any) -> Export:
    """Return an executor's export. It signs the commitment to which `changes` apply."""
    states, name = encode_states({rollup: state}), f"gamma-{executor}"
    signature = sign(samples.get_seed(name), compute_signing_bytes(replace(export.commitment, **changes), states))
    return replace(export, executor_state=ExecutorState(states, samples.get_key(name), signature))


def _make_mixed_network(executors: int) -> Network:
    """Return a network of alpha, beta, a data rollup and the external gamma, in which Bob is unbonding."""
    gamma = replace(samples.GENESIS.get_rollup(EXTERNAL), executors=samples.list_executors("gamma-", executors))
    n = Network(rollups=(samples.GENESIS.get_rollup(BETA), gamma, samples.GENESIS.get_rollup(samples.DATA)))
    n.extend(n.make_item(), n.make_item(make_leg(0, Operation("unbond", (STAKE_UNIT,)), signer=BOB), payer=BOB))
    return n


def _list_executor_states() -> Iterator[Case]:
    n = _make_mixed_network(3)
    export = _export(n)
    a, c = (_sign_state(export, executor, {"kv/a": 1}) for executor in "ac")
    lie = _sign_state(export, "b", {"kv/a": 2})
    yield _make_case("Two of three executors establish their rollup's state", "U2.5 U3.1", n, lie, a, c)
    others = [_sign_state(export, executor, {}, BETA) for executor in "ac"]
    for subject, refused, exports in (
        ("One of three executors", "too few", (a,)),
        ("The same executor twice", "too few", (a, a)),
        ("Two executors with different states", "too few", (a, lie)),
        ("An executor and a non-member", "too few", (a, _sign_state(export, "z", {"kv/a": 1}))),
        ("A signature for another commitment", "signature", (a, _sign_state(export, "c", {"kv/a": 1}, height=9))),
        ("Signatures on the state of another rollup", "another rollup", others),
    ):
        yield _make_case(f"{subject} cannot establish an external state", "U2.5", n, *exports, refused=refused)


def _make_record(item: Bundle | Transfer, index: int, status: Status = Status.PENDING) -> PendingRecord:
    bundle, transfer = (item, None) if isinstance(item, Bundle) else (None, item)
    rollups = item.rollups if isinstance(item, Bundle) else {item.source, item.destination} - {0}
    participants = tuple((rollup, 21, (), None, None, ()) for rollup in sorted(rollups))
    return PendingRecord(
        bundle,
        transfer,
        1,
        index,
        0,
        21,
        status,
        False,
        1_500,
        700 * (status is Status.PENDING and bundle is not None),
        participants,
    )


def _list_inheritance() -> Iterator[Case]:
    n = _make_mixed_network(1)

    def case(name: str, added: States, *pending: PendingRecord) -> Case:
        export = _export(n, snapshot=_certify_with(n, added, *pending))
        return _make_case(name, "U3.1", n, _sign_state(export, "a", {}))

    def send(amount: int, source: int = ALPHA, destination: int = BETA) -> Transfer:
        return Transfer(source, destination, "usd", ALICE, CAROL, amount, fill(amount), 0, 0)

    system: State = {"inbox_count": 4, "inbox_hash": fill(4), "ether_deposited": 9, "bridge_frozen": 1}
    system |= {f"exit/{ALICE.hex()}": b"\xa1" * 20, f"withdrawn/{'a1' * 20}": 9, "anchored_epochs": 2}
    system |= {
        "anchored_height": 7,
        f"transfer/{BETA}/head": 1,
        f"transfer/{BETA}/tail": 1,
        f"suspended/{EXTERNAL}": 1,
        "gas/0/debt": 5,
    }
    yield case("Balances, stakes and the inbox are inherited, but nothing that names a height", {0: system})

    write = Operation("set", ("kv/a", b"text"))
    legs = make_leg(ALPHA, write), make_leg(EXTERNAL, write, access=(("kv/a", AccessMode.WRITE),))
    bundles = [samples.make_bundle(*legs, payer=each, decide_within=20) for each in (ALICE, BOB, CAROL)]
    records = _make_record(bundles[0], 0), _make_record(bundles[1], 1), _make_record(bundles[2], 2, Status.ABORT)
    records = records[0], replace(records[1], is_forced=True, fee=0, deposit=0), records[2]
    yield case("An undecided bundle gets back its deposit, but not its fee", {}, *records)

    export = _export(n, snapshot=(snapshot := _certify_with(n, {}, *records)))
    export = _sign_state(replace(export, snapshot=encode(replace(snapshot, pending=(records[:2],)))), "a", {})
    yield _make_case("An export that omits a pending item is invalid", "U2.4", n, export, refused="pending")

    admitted, deposit = send(7, destination=EXTERNAL), send(9, 0, EXTERNAL)
    added: States = {0: {f"reserve/{ALPHA}/usd": 93}}
    deliveries = _make_record(admitted, 0), _make_record(deposit, 1)
    yield case("An undecided delivery or deposit is credited once", added, *deliveries)

    queues: State = {f"reserve/{ALPHA}/usd": 89, "in_transit/usd": 11}
    for each in (send(5), send(6, ALPHA, EXTERNAL)):
        queues |= {f"transfer/{each.destination}/0": encode(each), f"transfer/{each.destination}/tail": 1}
    yield case("Queued transfers reach their recipients", {0: queues})


def _list_geneses() -> Iterator[Case]:
    n = Network(has_l1=True, rollups=(samples.GENESIS.get_rollup(samples.EVM),), epoch_ms=1_000)
    n.grow(1)
    signatures = tuple(n.make_l1_vote(each).signature for each in PEERS)
    change = replace(n.end_epoch(0), l1_certificate=L1Certificate(n.ledger.bridge, encode_signers(PEERS), signatures))
    export, old = _export(n, [change]), n.genesis
    predecessor = name_predecessor(verify_exports(old, [export], None))
    assert old.l1 is not None
    validators = tuple(replace(each, l1_address=bytes([i]) * 20) for i, each in enumerate(old.validators[:3], 1))
    alpha, evm = (replace(each, state=()) for each in old.rollups)
    l1 = replace(old.l1, first_epoch=1)
    new = replace(old, validators=validators, rollups=(alpha, evm), fee_balances=(), l1=l1, predecessor=predecessor)

    def case(subject: str, rules: str, refused: str, **changes: Any) -> Case:
        name = f"A genesis with {subject} {'cannot' if refused else 'can'} continue the export"
        return _make_case(name, rules, n, export, refused=refused, continuation=replace(new, **changes))

    yield case("new L1 keys and another quota", "U3.2 U3.3 U5.3", "", rollups=(replace(alpha, state_quota=9_000), evm))
    named: dict[str, Any] = {"network_id": fill(9), "height": 2, "commitment": fill(9), "state_hash": fill(9)}
    for field, value in (named | {"supplies": (("usd", 101),)}).items():
        other = replace(predecessor, **{field: value})
        yield case(f"a predecessor that differs in {field}", "U3.2", "predecessor", predecessor=other)
    external: dict[str, Any] = {"kind": RollupKind.EXTERNAL, "executors": samples.list_executors("alpha-", 1)}
    for subject, rollups in (
        ("another rollup id", (alpha, replace(evm, id=9))),
        ("another rollup name", (replace(alpha, name="other"), evm)),
        ("another VM", (replace(alpha, vm="amm"), evm)),
        ("another kind of rollup", (replace(alpha, **external), evm)),
        ("another Ethereum chain id", (alpha, replace(evm, chain_id=9))),
        ("another recovery address", (alpha, replace(evm, recovery_address=b"\1" * 20))),
        ("another call group", (alpha, replace(evm, call_group=1))),
        ("one rollup less", (alpha,)),
    ):
        yield case(subject, "U3.3", "rollups", rollups=rollups)
    yield case("the predecessor's first epoch", "U5", "L1", l1=old.l1)
    for index in range(3):
        reused = list(validators)
        reused[index] = replace(reused[index], l1_address=old.validators[3].l1_address)
        yield case(f"an old L1 key for validator {index}", "U5.3", "old L1 key", validators=tuple(reused))


HANDLER = Handler(
    "export",
    DESCRIPTION,
    _run,
    lambda: [*_list_proofs(), *_list_executor_states(), *_list_inheritance(), *_list_geneses()],
)

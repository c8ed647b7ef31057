"""Vectors for the canonical encoding, hashes, batch payloads, the genesis and peer messages."""

from dataclasses import replace
from functools import cache
from typing import Any, NamedTuple

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.evidence import Equivocation, SignedDigest
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.examples import Examples
from sequencer_spec.generators.extensions import find_in_object
from sequencer_spec.generators.samples import ALPHA, BETA, EVM, EXTERNAL, GENESIS, GETH, fill, make_leg, to_wire
from sequencer_spec.generators.variants import Constraints
from sequencer_spec.merkle import MerklePath
from sequencer_spec.proofs import CertifiedChain, ListProof
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.attestation import Assertion, Attestation, BundleVerdict, RootAttestation, Verdict
from sequencer_spec.types.batch import Batch, BatchHeader, compute_payload_hash, decode_payload
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer_spec.types.bundle import (
    AccessMode,
    AtLeast,
    Bundle,
    Equals,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
)
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate, CommitmentVote
from sequencer_spec.types.directory import ExecutorKey, RollupRequest
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.epoch_change import EpochChange, L1Certificate
from sequencer_spec.types.extension import Extension
from sequencer_spec.types.genesis import Genesis, Plugin, RegistrationRules, RollupKind, Security
from sequencer_spec.types.inbox import InboxBody, RangeVote
from sequencer_spec.types.l1 import BridgeState, L1Config, L1Vote
from sequencer_spec.types.outcome import OutcomeLeaf, Status
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.staking import ConsensusOffence, L1Offence, Offence, Registration
from sequencer_spec.types.steps import Applied, Step, Void
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import Challenge, ProvenSegments, UploadContent, ValidityProof
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

TYPES: dict[str, Any] = {
    cls.__name__: cls
    for cls in (
        *(Operation, Leg, BatchHeader, BlockHeader, Commitment, OutcomeLeaf, ListProof, Bundle, Transfer, Step),
        *(RollupRequest, ExecutorKey, Registration, InboxBody),
    )
} | {"Attestation": Attestation, "Offence": Offence, "UploadContent": UploadContent}
DIGESTED_TYPES = ("Leg", "Commitment", "Attestation", "BatchHeader", "BlockHeader")
CLIENT_TYPES = ("Operation", "Leg", "Commitment", "OutcomeLeaf")
SIGNATURE = b"\x55" * 64
HEADER = replace(GENESIS.header, view=2, height=1)
EMPTY_PAYLOAD = encode([])
BATCH_HEADER = BatchHeader(
    epoch=0,
    lane=1,
    position=1,
    parent=fill(0),
    payload_hash=compute_payload_hash(EMPTY_PAYLOAD),
    payload_bytes=1,
    item_count=0,
)
BATCH = Batch(BATCH_HEADER, SIGNATURE, EMPTY_PAYLOAD)
COMMITMENT = Commitment(
    genesis_hash=fill(0x11),
    epoch=0,
    height=5,
    block_digest=fill(0x22),
    time_ms=1_700_000_000_000,
    parent=fill(0x33),
    validators_hash=fill(0x44),
    batch_root=fill(0x55),
    pending_root=fill(0x66),
    outcome_root=fill(0x77),
    exec_root=fill(0x88),
    next_validators_hash=fill(0x99),
    claims_root=fill(0xAA),
)
YES = BundleVerdict(EXTERNAL, bundle_id=fill(1), verdict=Verdict.YES, reason="", outputs=(), assumption=fill(2))
ABORT = OutcomeLeaf(fill(1), Status.ABORT, reason="CONTENDED", fee=1_000)
ASSERTION = Assertion(EXTERNAL, height=5, segment=0, start_root=fill(1), results=(Void(fill(3)), Applied(fill(2))))
OFFENCE = ConsensusOffence(
    key=fill(1), rule=1, epoch=0, number=7, first=(fill(1), SIGNATURE), second=(fill(2), SIGNATURE)
)
RANGE = InboxBody(epoch=0, first_index=0, previous_hash=fill(1), entries=(b"\4",), signers=(fill(1),))
PLUGIN = Plugin(version="1.0", has_balances=True)
CHAIN = CertifiedChain((COMMITMENT,), CommitmentCertificate(0, 5, COMMITMENT.digest, b"\1", (SIGNATURE,)))


@samples.report_validity
def _decode_object(given: Json) -> Json:
    value = decode(from_hex(given["bytes"]), TYPES[given["type"]])
    return {"digest": to_hex(value.digest)} if given["type"] in DIGESTED_TYPES else {}


class _RawObject(NamedTuple):
    """Bytes or an array that a case tries to decode as one of `TYPES`."""

    type_name: str
    content: object


def _make_object_input(value: object) -> Json:
    if isinstance(value, _RawObject):
        return {"type": value.type_name, "bytes": to_wire(value.content)}
    type_name = next(name for name, kind in TYPES.items() if isinstance(value, kind))
    return {"type": type_name, "bytes": to_wire(value)}


def _make_put(*arguments: Any) -> Operation:
    return Operation("put", arguments)


def _add_client_constraints(constraints: Constraints) -> None:
    """Add samples of the types that every client decodes."""
    constraints.add("An operation", "objects#operation", _make_put(1, "a", b"a"))
    constraints.add("An operation with a reference", "objects#operation", _make_put(OutputReference(0, "a")))
    access = tuple((f"kv/{number}", AccessMode.READ) for number in range(4))
    constraints.add("A leg", "objects#leg", make_leg(access=access, entries=(b"a",)))
    conditions = {
        "an expected amount": Equals("a", 1),
        "expected bytes": Equals("a", b"a"),
        "a minimum": AtLeast("a", 1),
        "a range": InRange("a", 1, 2),
        "a nonce": NonceIs(fill(1), 1),
    }
    for text, condition in conditions.items():
        constraints.add(f"A leg with {text}", "objects#condition", make_leg(conditions=(condition,)))
    constraints.add("A commitment", "commitment-roots#commitment", COMMITMENT)
    constraints.add("An abort", "commitment-roots#outcomeleaf", ABORT)


def _add_block_constraints(constraints: Constraints) -> None:
    """Add samples of headers, and of the items that a block orders."""
    constraints.add("A bundle", "objects#bundle", samples.make_bundle(make_leg(operations=()), deps=(fill(1),)))
    constraints.add("A batch header", "objects#batchheader", BATCH.header)
    constraints.add("A block header", "objects#blockheader", HEADER)
    yes = replace(YES, outputs=tuple((leg, "a", 1) for leg in range(4)))
    no = replace(YES, verdict=Verdict.NO, reason="TOO_LOW@legs[0]")
    constraints.add("A YES", "objects#bundleverdict", samples.make_list(yes))
    constraints.add("A NO", "objects#bundleverdict", samples.make_list(no))
    constraints.add("A list", "objects#verdictlist", samples.make_list(no, replace(no, bundle_id=fill(3))))
    root = RootAttestation(EXTERNAL, height=5, resolved_height=4, state_root=fill(1), receipt_root=fill(2))
    constraints.add("A root", "objects#rootattestation", root)
    constraints.add("An assertion", "secured-rollups#assertion W10", ASSERTION)
    constraints.add("A transfer", "objects#transfer", samples.TRANSFER)


def _add_upload_constraints(constraints: Constraints) -> None:
    """Add samples of what challengers and provers upload."""
    step = Step(bundle=None, transfer=samples.TRANSFER, height=5, time_ms=6, inputs=((0, "a", 1),))
    constraints.add("A step", "secured-rollups#step W6", step)
    challenge = Challenge(ASSERTION, step_digests=(fill(1),), index=0, step=step, witness=(b"a",))
    constraints.add("A challenge", "secured-rollups#challenge W8", challenge)
    segments = tuple(
        ProvenSegments(rollup, first_segment=0, end_segment=1, root=fill(1), size=2, void_steps=(0, 1, 2, 3))
        for rollup in range(1, 5)
    )
    constraints.add("A validity proof", "validity-proofs#validityproof W8", ValidityProof(segments, b"proof"))


def _add_system_constraints(constraints: Constraints) -> None:
    """Add samples of the arguments of system operations, and of an inbox range."""
    constraints.add("A request for an embedded rollup", "A51", RollupRequest("notes", "transfer", state_quota=1))
    evm = RollupRequest(
        "notes", "evm", seats=(fill(1),), gas_per_second=10**7, funded_address=bytes(20), recovery_address=bytes(20)
    )
    constraints.add("A request for an EVM", "A51", evm)
    constraints.add("A request for a plug-in", "A51", RollupRequest("notes", "shop", seats=(fill(1),), plugin=PLUGIN))
    key = ExecutorKey(EXTERNAL, seat=0, public_key=samples.ALICE, proof=SIGNATURE)
    constraints.add("An executor's key", "A52", key)
    registration = Registration(
        name="v4",
        public_key=fill(1),
        l1_address=bytes(20),
        encryption_key=bytes(33),
        hosts=(fill(2), fill(3), fill(4)),
        address="a:1",
        consensus_proof=SIGNATURE,
        l1_proof=bytes(65),
        encryption_proof=bytes(65),
        host_proofs=(SIGNATURE,) * 3,
    )
    constraints.add("A registration", "K2", registration)
    constraints.add("An offence", "K3", OFFENCE)
    constraints.add("A nullify and a finalize vote", "K3", replace(OFFENCE, rule=3, first=(fill(0), SIGNATURE)))
    l1_offence = L1Offence(key=bytes(20), epoch=0, first=(bytes(320), bytes(65)), second=(b"\1" * 320, bytes(65)))
    constraints.add("An L1 offence", "K3", l1_offence)
    constraints.add("A range", "B4", RANGE)


def _add_encoding_examples(examples: Examples) -> None:
    """Add the simplest operations, and values at the edges of the subset of MessagePack that the protocol allows."""

    def argument(encoding: str) -> _RawObject:
        """Return the operation `put` with one argument, whose encoding is given in hex."""
        return _RawObject("Operation", bytes.fromhex("92 a3707574 91" + encoding))

    type_rule = "encoding#encoding.1"
    form_rule = "encoding#encoding.2"
    examples.accept("An operation without arguments", _make_put(), rules="objects#operation")
    examples.accept("An operation with one small integer", _make_put(7), rules="objects#operation")
    examples.accept("The largest integer", _make_put(U64_MAX), rules=f"{type_rule} {form_rule}")
    largest = _make_put("é" * 64, bytes(1_024), *range(6))
    examples.accept("An operation with arguments of the largest sizes", largest, rules=form_rule)
    examples.accept("A text that starts with a byte order mark", _make_put("\ufeffa"), rules=f"{type_rule} {form_rule}")

    examples.reject("A negative integer", argument("ff"), rules=type_rule)
    examples.reject("A float", argument("cb3ff0000000000000"), rules=type_rule)
    examples.reject("A map", argument("80"), rules=type_rule)
    examples.reject("An extension", argument("d40100"), rules=type_rule)
    examples.reject("A text that is not UTF-8", argument("a1ff"), rules=type_rule)
    examples.reject("A text with a surrogate", argument("a3eda080"), rules=type_rule)

    canonical_rules = "encoding#encoding.2 encoding#encoding.6"
    examples.reject("The integer 127 in two bytes", argument("cc7f"), rules=f"{canonical_rules} G2.2")
    examples.reject("The integer 65,535 in five bytes", argument("ce0000ffff"), rules=canonical_rules)
    examples.reject("A positive integer in a signed format", argument("d10100"), rules=canonical_rules)
    examples.reject("A short text with a length byte", argument("d90161"), rules=canonical_rules)
    examples.reject("A short byte string with a 16-bit length", argument("c5000161"), rules=canonical_rules)
    examples.reject("A short array with a 16-bit length", argument("dc000200a161"), rules=canonical_rules)

    examples.reject("An object with a trailing byte", argument("00c0"), rules="encoding#encoding.3 G2.2")
    examples.reject("A truncated object", argument("c40261"), rules="encoding#encoding.6")
    examples.reject("An empty input", _RawObject("Operation", b""), rules="encoding#encoding.6")
    long_list = ListProof(CHAIN, ALPHA, leaves=(b"",) * 65_537, entry_path=MerklePath(0, 1, ()))
    examples.reject("An array of 65,537 elements", long_list, rules="encoding#encoding.4")
    examples.reject("A text of 1,025 bytes", replace(ABORT, reason="x" * 1_025), rules="encoding#encoding.5")


def _add_leg_examples(examples: Examples) -> None:
    """Add legs and operations that are canonically encoded, and valid or not by their fields."""
    examples.reject("An object with a surplus field", _RawObject("Operation", ("put", (), None)))
    examples.reject("An object without its last field", _RawObject("Leg", (1, fill(1), (), (), None)))
    examples.reject("A boolean in place of an integer", make_leg(rollup=True))
    examples.reject("A name with a capital letter", Operation("Put", ()))
    examples.reject("A state key that ends with a newline", make_leg(conditions=(AtLeast("a\n", 1),)))
    examples.reject("A text argument of 65 characters in 130 bytes", _make_put("é" * 65), rules="objects#operation")
    examples.reject("A nil argument", _make_put(None), rules="objects#operation")
    examples.reject("A condition of kind 7", make_leg(conditions=((7, 1, 2),)), rules="objects#condition")

    rule = "objects#leg"
    reference = OutputReference(leg=0, name="a")
    operations = [Operation("put", (reference,) * 8)] * 4
    examples.accept("A leg with 32 references", make_leg(ALPHA, *operations), rules=rule)
    examples.accept(
        "A leg with 32 references in five operations", make_leg(ALPHA, *operations, _make_put()), rules=rule
    )
    examples.reject("A leg with 33 references", make_leg(ALPHA, *operations, _make_put(reference)), rules=rule)
    access = (("B", AccessMode.READ), ("a", AccessMode.WRITE))
    examples.accept("A leg with an access set", make_leg(access=access), rules=rule)


def _add_node_object_examples(examples: Examples) -> None:
    """Add objects that validators and executors produce."""
    examples.accept("A batch header", BATCH.header, rules="objects#batchheader")
    examples.accept("A block header with flags 15", replace(HEADER, flags=15), rules="objects#blockheader")
    examples.accept("A commitment", COMMITMENT, rules="commitment-roots#commitment")
    examples.reject(
        "A pending outcome", replace(ABORT, status=Status.PENDING, reason=""), rules="commitment-roots#outcomeleaf"
    )

    rule = "objects#bundleverdict"
    yes = replace(YES, outputs=((0, "b", 1), (1, "a", 0)))
    no = replace(YES, verdict=Verdict.NO, reason="TOO_LOW@legs[1].conditions[0]")
    examples.accept("A YES with outputs", samples.make_list(yes), rules=rule)
    examples.accept("A NO with a reason", samples.make_list(no), rules=rule)
    examples.reject("A YES with a reason", samples.make_list(replace(YES, reason=no.reason)), rules=rule)
    examples.reject("A NO whose reason has no path", samples.make_list(replace(no, reason="TOO_LOW")), rules=rule)
    examples.reject("A NO with outputs", samples.make_list(replace(no, outputs=((0, "a", 1),))), rules=rule)

    offence = replace(OFFENCE, rule=3, first=(fill(0), SIGNATURE), second=(fill(0), SIGNATURE))
    examples.accept("A nullify and a finalize vote for the zero digest", offence, rules="K3")
    examples.reject("A range with 17 forced items", replace(RANGE, entries=(b"\2",) * 17), rules="B4")
    assertion = replace(ASSERTION, results=(Applied(fill(2), samples.TRANSFER), Void(fill(3))))
    examples.accept("An assertion", assertion, rules="secured-rollups#assertion W10")
    long_assertion = replace(ASSERTION, results=(Void(fill(3)),) * 257)
    examples.reject("An assertion with 257 results", long_assertion, rules="secured-rollups#assertion W10")


@cache
def _list_object_cases() -> list[Case]:
    examples = Examples(rules="encoding#encoding")
    _add_encoding_examples(examples)
    _add_leg_examples(examples)
    _add_node_object_examples(examples)
    # A constraint is tested with the first type that has it, so the client's types come first.
    constraints = Constraints()
    _add_client_constraints(constraints)
    _add_block_constraints(constraints)
    _add_upload_constraints(constraints)
    _add_system_constraints(constraints)
    examples.extend(constraints.valid, constraints.invalid)
    return examples.to_cases(_decode_object, _make_object_input, find_in_object)


def _read_payload(given: Json) -> Json:
    payload = from_hex(given["payload"])
    return {"payload_hash": to_hex(compute_payload_hash(payload)), "items": [*map(to_hex, decode_payload(payload))]}


def _list_payload_cases() -> list[Case]:
    malformed = {
        "zero bytes": b"",
        "a trailing byte": encode([b"a"]) + b"\0",
        "a longer array header than necessary": b"\xdc\0\1" + encode(b"a"),
        "a text among its byte strings": encode([b"a", "b"]),
        "4,097 items": encode([b""] * 4_097),
        "an item of 65,537 bytes": encode([b"a", bytes(65_537)]),
    }
    return [
        Case("An empty array has no items", "objects#batch", {"payload": to_wire([])}),
        Case("An array of one byte string has one item", "objects#batch", {"payload": to_wire([b"a"])}),
        Case(
            "A well-formed payload has its items, even invalid ones", "objects#batch", {"payload": to_wire([b"a", b""])}
        ),
        *(
            Case(
                f"A payload with {fault} has no items",
                "objects#batch.1",
                {"payload": to_hex(payload)},
                is_negative=True,
            )
            for fault, payload in malformed.items()
        ),
    ]


@samples.report_validity
def _describe_genesis(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    return {
        "genesis_hash": to_hex(genesis.hash),
        "network_id": to_hex(genesis.network_id),
        "validators_hash": to_hex(genesis.committee.digest),
        "block_digest": to_hex(genesis.header.digest),
    }


L1_ADDRESSES = tuple(bytes([number]) * 20 for number in range(1, 5))
EXECUTORS = GENESIS.get_rollup(EXTERNAL).executors
VALIDATOR_KEY = GENESIS.validators[0].public_key
SEAT_OF_VALIDATOR = replace(EXECUTORS[0], account=VALIDATOR_KEY)
SMALL_ORDER_KEY = (1).to_bytes(32, "little")


def _with_rollup(rollup_id: int, **changes: Any) -> Genesis:
    """Return the core genesis in which a changed rollup of `GETH_GENESIS` replaces the one with its id."""
    changed = replace(samples.GETH_GENESIS.get_rollup(rollup_id), **changes)
    rollups = tuple(changed if rollup.id == rollup_id else rollup for rollup in GENESIS.rollups)
    return replace(GENESIS, rollups=rollups)


def _with_client_rollup(*, chain_id: int = 0, **changes: Any) -> Genesis:
    return _with_rollup(GETH, vm="client", chain_id=chain_id, **changes)


def _with_security(
    rollup_id: int = EXTERNAL, *, security: str = Security.OPTIMISTIC, gas_per_second: int = 4_000_000, **changes: Any
) -> Genesis:
    return _with_rollup(rollup_id, security=security, gas_per_second=gas_per_second, **changes)


def _with_second_external(executor_key: bytes) -> Genesis:
    executor = replace(EXECUTORS[0], public_key=executor_key)
    second = replace(GENESIS.get_rollup(EXTERNAL), id=99, name="second", executors=(executor,))
    return replace(GENESIS, rollups=(*GENESIS.rollups, second))


def _with_validator(**changes: Any) -> Genesis:
    *others, last = GENESIS.validators
    return replace(GENESIS, validators=(*others, replace(last, **changes)))


def _with_powers(*powers: int) -> Genesis:
    return replace(GENESIS, validators=samples.list_validators(*powers))


def _with_parameters(**changes: Any) -> Genesis:
    return replace(GENESIS, parameters=Parameters(**changes))


def _with_l1(addresses: tuple[bytes, ...] = L1_ADDRESSES) -> Genesis:
    validators = tuple(
        replace(validator, l1_address=address) for validator, address in zip(GENESIS.validators, addresses, strict=True)
    )
    return replace(GENESIS, validators=validators, l1=L1Config(chain_id=1, contract=b"\xcc" * 20))


def _continue(genesis: Genesis, *, is_closing: bool = False) -> Genesis:
    return samples.make_continuation(genesis, epoch=7, height=90, is_closing=is_closing)


def _make_upgrade(*, second_committee_size: int, is_closing: bool = True) -> Genesis:
    """Return an upgrade with batches of 1 MiB, which allow at most 63 validators."""
    recovery = _continue(_with_parameters(max_batch_bytes=1 << 20), is_closing=is_closing)
    assert recovery.predecessor is not None
    members = _with_powers(*[1] * 64).founders.validators
    committees = (members[1:8], members[:second_committee_size])
    return replace(recovery, predecessor=replace(recovery.predecessor, committees=committees, is_recovery=False))


def _add_valid_features(examples: Examples) -> None:
    """Add a minimal genesis, and then a valid one for each optional feature."""
    smallest = replace(samples.SMALL_GENESIS, validators=samples.list_validators(1))
    examples.accept("A genesis with one validator and one rollup", smallest)
    examples.accept(
        "A genesis with every kind of rollup of the core",
        GENESIS,
        rules="genesis#validity.3 genesis#validity.5 genesis#validity.12 genesis#validity.13 genesis#validity.8",
    )
    examples.accept(
        "An upgrade whose committees differ from its founders",
        _make_upgrade(second_committee_size=63),
        rules="genesis#validity.18 genesis#validity.1 upgrades#genesis.2 U3",
    )
    examples.accept("A genesis with EVM rollups and a geth rollup", samples.GETH_GENESIS)
    examples.accept("A genesis with encryption keys", samples.add_encryption(GENESIS))
    examples.accept("A continuation within an epoch", _continue(GENESIS), rules="upgrades#genesis.1 U3")
    examples.accept(
        "A continuation after a closing block",
        _continue(_with_security(), is_closing=True),
        rules="upgrades#genesis.1 U3",
    )
    examples.accept(
        "An optimistic rollup", _with_security(), rules="secured-rollups#genesis.1 secured-rollups#genesis.2"
    )
    examples.accept(
        "An optimistic rollup with a plug-in",
        _with_security(vm="counter", plugin=PLUGIN),
        rules="secured-rollups#genesis.1",
    )
    examples.accept("A validity rollup", _with_security(security=Security.VALIDITY), rules="validity-proofs#genesis.1")
    examples.accept(
        "A genesis with initial state",
        _with_rollup(ALPHA, state=(("B", 1), ("a", b"blue"))),
        rules="genesis#validity.4",
    )
    examples.accept(
        "A genesis with fee balances",
        replace(GENESIS, fee_balances=((fill(1), 5), (fill(2), 0))),
        rules="genesis#validity.6",
    )
    examples.accept("A genesis with a plug-in", _with_rollup(ALPHA, vm="counter", plugin=PLUGIN))
    examples.accept(
        "A rollup with 16 executors",
        _with_rollup(EXTERNAL, executors=samples.list_executors("x", 16)),
        rules="genesis#validity.12",
    )
    examples.accept(
        "A second external rollup with its own executor key",
        _with_second_external(samples.ALICE),
        rules="genesis#validity.8",
    )
    examples.accept("A genesis with open staking", replace(GENESIS, allowed_validators=None))
    examples.accept(
        "A genesis with allowed validators",
        replace(GENESIS, allowed_validators=(fill(1), fill(2))),
        rules="genesis#validity.7",
    )
    examples.accept("A genesis with an L1", _with_l1(), rules="l1-contract#genesis.1")
    examples.accept(
        "A validator with its own stake account", _with_validator(account=fill(7)), rules="objects#validator"
    )


def _add_valid_limits(examples: Examples) -> None:
    """Add networks that are just within a limit."""
    examples.accept(
        "A pace of twice the base timeout, which is also the longest",
        _with_parameters(pace_ms=600, max_view_timeout_ms=300),
        rules="genesis#validity.17",
    )
    examples.accept(
        "A validator's account with a seat of an attested rollup",
        _with_rollup(EXTERNAL, executors=(SEAT_OF_VALIDATOR,)),
        rules="secured-rollups#genesis.2",
    )
    examples.accept(
        "A client rollup with the highest gas rate",
        _with_client_rollup(gas_per_second=50_000_000),
        rules="genesis#validity.15",
    )
    largest_quota = _with_rollup(EVM, state_quota=1 << 40)
    examples.accept("An EVM rollup with the largest state quota and no L1", largest_quota, rules="genesis#validity.16")
    examples.accept(
        "An EVM rollup with that quota and an L1",
        replace(_with_l1(), rollups=largest_quota.rollups),
        rules="genesis#validity.16",
    )


def _add_invalid_lists(examples: Examples) -> None:
    """Add networks with a list that does not ascend strictly, or has the wrong length."""
    examples.reject(
        "A genesis with descending rollups", replace(GENESIS, rollups=GENESIS.rollups[::-1]), rules="genesis#validity.3"
    )
    examples.reject(
        "A repeated allowed validator",
        replace(GENESIS, allowed_validators=(fill(1), fill(1))),
        rules="genesis#validity.7",
    )
    repeated_group = replace(GENESIS, registration=RegistrationRules(call_groups=(1, 1)))
    examples.reject("A repeated open call group", repeated_group, rules="genesis#validity.7")
    examples.reject("A repeated rollup id", _with_rollup(BETA, id=ALPHA), rules="genesis#validity.3")
    examples.reject("A repeated state key", _with_rollup(ALPHA, state=(("a", 1), ("a", 2))), rules="genesis#validity.4")
    examples.reject(
        "A rollup with descending executors",
        _with_rollup(EXTERNAL, executors=EXECUTORS[::-1]),
        rules="genesis#validity.5",
    )
    examples.reject(
        "A repeated fee account",
        replace(GENESIS, fee_balances=((fill(1), 5), (fill(1), 6))),
        rules="genesis#validity.6",
    )
    examples.reject(
        "An external rollup without executors", _with_rollup(EXTERNAL, executors=()), rules="genesis#validity.12"
    )
    examples.reject(
        "A rollup with 17 executors",
        _with_rollup(EXTERNAL, executors=samples.list_executors("x", 17)),
        rules="genesis#validity.12",
    )
    examples.reject(
        "An embedded rollup with executors",
        _with_rollup(EXTERNAL, kind=RollupKind.EMBEDDED),
        rules="genesis#validity.13",
    )


def _add_invalid_identities(examples: Examples) -> None:
    """Add networks with a key, a name or an id that is shared, weak or reserved."""
    examples.reject(
        "A key that two validators share", _with_validator(public_key=VALIDATOR_KEY), rules="genesis#validity.8"
    )
    executor = replace(EXECUTORS[0], public_key=VALIDATOR_KEY)
    examples.reject(
        "An executor with a validator's key", _with_rollup(EXTERNAL, executors=(executor,)), rules="genesis#validity.8"
    )
    examples.reject(
        "A key that executors of two rollups share",
        _with_second_external(EXECUTORS[-1].public_key),
        rules="genesis#validity.8",
    )
    examples.reject(
        "A key of small order", _with_validator(public_key=SMALL_ORDER_KEY), rules="genesis#validity.9 G3.3"
    )
    examples.reject("A repeated validator name", _with_validator(name="v0"), rules="genesis#validity.10")
    examples.reject("A repeated rollup name", _with_rollup(BETA, name="alpha"), rules="genesis#validity.10")
    evm = samples.EVM_GENESIS.get_rollup(EVM)
    twins = replace(GENESIS, rollups=(evm, replace(evm, id=99, name="twin")))
    examples.reject("A repeated Ethereum chain id", twins, rules="genesis#validity.10")
    examples.reject("A rollup with id 0", _with_rollup(ALPHA, id=0), rules="genesis#validity.11")
    examples.reject("A rollup called system", _with_rollup(ALPHA, name="system"), rules="genesis#validity.11")


def _add_invalid_vm_settings(examples: Examples) -> None:
    """Add rollups with a setting that their VM does not allow."""
    examples.reject("An external data rollup", _with_rollup(EXTERNAL, vm="data"), rules="genesis#validity.14")
    examples.reject(
        "A geth rollup below the lowest gas rate",
        _with_rollup(GETH, gas_per_second=3_999_999),
        rules="genesis#validity.15",
    )
    examples.reject(
        "A geth rollup above its highest gas rate",
        _with_rollup(GETH, gas_per_second=35_000_001),
        rules="genesis#validity.15",
    )
    examples.reject(
        "An embedded rollup with a gas rate", _with_rollup(EVM, gas_per_second=4_000_000), rules="genesis#validity.15"
    )
    examples.reject(
        "An embedded client rollup",
        _with_client_rollup(kind=RollupKind.EMBEDDED, executors=()),
        rules="genesis#validity.14",
    )
    examples.reject(
        "A client rollup with a state", _with_client_rollup(state=(("kv/a", 1),)), rules="genesis#validity.14"
    )
    examples.reject("A client rollup with a chain id", _with_client_rollup(chain_id=903), rules="genesis#validity.15")
    examples.reject(
        "A client rollup below the lowest gas rate",
        _with_client_rollup(gas_per_second=3_999_999),
        rules="genesis#validity.15",
    )
    examples.reject(
        "A secured client rollup",
        _with_client_rollup(security=Security.OPTIMISTIC),
        rules="secured-rollups#genesis.1 W1.1",
    )
    examples.reject("An embedded geth rollup", _with_rollup(EVM, vm="geth"), rules="genesis#validity.14")
    examples.reject("An evm rollup without a chain id", _with_rollup(EVM, chain_id=0), rules="genesis#validity.15")
    examples.reject("A transfer rollup in a call group", _with_rollup(ALPHA, call_group=1), rules="genesis#validity.15")
    examples.reject("A transfer rollup with a fee recipient", _with_rollup(ALPHA, fee_recipient=bytes(20)))
    examples.reject("A short recovery address", _with_rollup(ALPHA, recovery_address=bytes(19)))
    examples.reject("A short fee recipient", _with_rollup(EVM, fee_recipient=bytes(19)))
    examples.reject("A transfer rollup with a chain id", _with_rollup(ALPHA, chain_id=5), rules="genesis#validity.15")


def _add_invalid_security(examples: Examples) -> None:
    """Add rollups that cannot be secured as they ask, or by the executors that they have."""
    examples.reject("An unknown security setting", _with_security(security="trusted"))
    examples.reject(
        "A secured rollup without a gas rate", _with_security(gas_per_second=0), rules="genesis#validity.15 W1.1"
    )
    examples.reject("A secured embedded rollup", _with_security(ALPHA), rules="secured-rollups#genesis.1 W1.1")
    examples.reject("A secured geth rollup", _with_security(GETH), rules="secured-rollups#genesis.1 W1.1")
    examples.reject(
        "A validity rollup with the VM amm",
        _with_security(security=Security.VALIDITY, vm="amm"),
        rules="validity-proofs#genesis.1",
    )
    examples.reject(
        "A validity rollup with a plug-in",
        _with_security(security=Security.VALIDITY, plugin=PLUGIN),
        rules="validity-proofs#genesis.1",
    )
    examples.reject(
        "A validator's account with a seat of a secured rollup",
        _with_security(executors=(SEAT_OF_VALIDATOR,)),
        rules="secured-rollups#genesis.2 W1.1",
    )
    staked_by_executor = replace(_with_validator(account=EXECUTORS[0].public_key), rollups=_with_security().rollups)
    examples.reject("A separate stake account with such a seat", staked_by_executor, rules="secured-rollups#genesis.2")
    examples.reject(
        "An executor's key of small order", _with_second_external(SMALL_ORDER_KEY), rules="genesis#validity.9"
    )


def _add_invalid_network_settings(examples: Examples) -> None:
    """Add networks with a value beyond its limits, an unsuitable predecessor or wrong L1 addresses."""
    examples.reject("A standard state with an amount", replace(GENESIS, ethereum_state=(("c/0", 1),)))
    examples.reject("A name of 33 characters in 66 bytes", replace(GENESIS, name="é" * 33))
    examples.reject("A challenge window of no time", _with_parameters(challenge_ms=0), rules="genesis#validity.17")
    examples.reject("Another signature scheme", replace(GENESIS, scheme="ed25519-zip215"), rules="genesis#validity.2")
    examples.reject(
        "A state quota above 1 TiB", _with_rollup(ALPHA, state_quota=2**40 + 1), rules="genesis#validity.16"
    )

    too_early = replace(_continue(GENESIS), time_ms=GENESIS.time_ms - 1)
    examples.reject("A continuation that precedes its predecessor", too_early, rules="upgrades#genesis.1")
    examples.reject(
        "An upgrade within an epoch",
        _make_upgrade(second_committee_size=1, is_closing=False),
        rules="upgrades#genesis.2",
    )
    examples.reject(
        "An upgrade whose second committee is too large for its batches",
        _make_upgrade(second_committee_size=64),
        rules="genesis#validity.18",
    )
    examples.reject(
        "A later protocol version",
        replace(GENESIS, protocol_version=GENESIS.protocol_version + 1),
        rules="genesis#validity.1",
    )

    examples.reject("A lane advance of 17", _with_parameters(max_lane_advance=17), rules="genesis#validity.17")
    examples.reject("A pace above twice the base timeout", _with_parameters(pace_ms=601), rules="genesis#validity.17")
    many_lanes = replace(_with_powers(*[1] * 64), parameters=Parameters(max_batch_bytes=1 << 20))
    examples.reject("A batch limit above a lane's share of memory", many_lanes, rules="genesis#validity.18")
    examples.reject("A gas cap below 2^24", _with_parameters(evm_max_item_gas=2**24 - 1), rules="genesis#validity.17")
    examples.reject("An epoch of 499 ms", _with_parameters(epoch_ms=499), rules="genesis#validity.17")

    examples.reject(
        "A genesis with an L1 and a validator without an L1 address",
        _with_l1((*L1_ADDRESSES[:3], b"")),
        rules="l1-contract#genesis.1",
    )
    examples.reject(
        "An L1 address that two validators share",
        _with_l1((*L1_ADDRESSES[:3], L1_ADDRESSES[0])),
        rules="l1-contract#genesis.1",
    )


def _make_samples_of_longer_lists() -> tuple[Genesis, dict[str, Genesis]]:
    """Return a core genesis, and by subject one for each extension that has lists of its own.

    The lists have four elements, and so a first, a middle and a last pair.
    """

    def make_state(prefix: str) -> tuple[tuple[str, bytes], ...]:
        return tuple((f"{prefix}/{number}", b"\1") for number in range(4))

    accounts = tuple(map(fill, range(1, 5)))
    validators = [replace(validator, account=accounts[index]) for index, validator in enumerate(GENESIS.validators)]
    embedded = [
        replace(samples.EVM_GENESIS.get_rollup(EVM), id=number, name=f"r{number}", chain_id=number)
        for number in (1, 2, 3)
    ]
    external = replace(
        GENESIS.get_rollup(EXTERNAL), id=4, executors=samples.list_executors("x", 4), state=make_state("kv")
    )
    core = replace(
        GENESIS,
        rollups=(*GENESIS.rollups[:2], external, GENESIS.rollups[4]),
        fee_balances=tuple((account, 5) for account in accounts),
    )
    small = samples.SMALL_GENESIS
    return core, {
        "staking": replace(small, validators=tuple(validators), allowed_validators=accounts),
        "an L1": replace(_with_l1(), rollups=small.rollups),
        "EVM rollups": replace(small, rollups=(*embedded, external), ethereum_state=make_state("c")),
        "registration": replace(small, registration=RegistrationRules(accounts, call_groups=(1, 2, 3, 4))),
    }


def _derive_genesis_constraints() -> Constraints:
    """Return the variants of a core genesis, and then those of samples that use the fields of the extensions."""
    account = fill(1)
    rollup = replace(GENESIS.get_rollup(EXTERNAL), executors=EXECUTORS[:1], state=(("a", 1), ("b", b"a")))
    core = replace(GENESIS, validators=GENESIS.validators[:1], rollups=(rollup,), fee_balances=((account, 5),))
    longer_core, longer_extended = _make_samples_of_longer_lists()
    staking = replace(core, validators=(replace(core.validators[0], account=fill(7)),), allowed_validators=(account,))
    with_seat = replace(rollup, executors=(replace(EXECUTORS[0], account=fill(8)),))
    with_l1 = _with_l1()
    subjects = {
        "A genesis with staking": staking,
        "A genesis with a seat account": replace(core, rollups=(with_seat,)),
        "A genesis with a plug-in": replace(core, rollups=(replace(rollup, vm="shop", plugin=PLUGIN),)),
        "A genesis with an L1": replace(core, validators=with_l1.validators[:1], l1=with_l1.l1),
        "A genesis with registration": replace(core, registration=RegistrationRules((account,), call_groups=(1,))),
        "A continuation": samples.make_continuation(core),
    }

    # The longest encryption key would make the one case with all upper limits need that extension.
    constraints = Constraints(is_valid=lambda genesis: Extension.ENCRYPTION not in genesis.extensions)
    constraints.add("A genesis", "genesis#genesis", core)
    constraints.add_rules("A core genesis of longer lists", "genesis#genesis", longer_core)
    for subject, genesis in subjects.items():
        constraints.add(subject, "genesis#genesis", genesis)
    for subject, genesis in longer_extended.items():
        constraints.add_rules(f"A genesis of longer lists for {subject}", "genesis#genesis", genesis)
    return constraints


def _name_extensions(given: Json) -> Json:
    return {"extensions": sorted(decode(from_hex(given["bytes"]), Genesis).extensions)}


def _list_extension_cases() -> list[Case]:
    """Return a case for each condition of N1, and for related fields that enable no extension."""
    subjects = {
        "built-in rollups and executors": GENESIS,
        "L1 addresses but no L1": replace(_with_l1(), l1=None),
        "open call groups but no registrants": replace(GENESIS, registration=RegistrationRules(call_groups=(1,))),
        "one stake account": _with_validator(account=fill(7)),
        "nil as its allowed validators": replace(GENESIS, allowed_validators=None),
        "an allowed validator": replace(GENESIS, allowed_validators=(fill(1),)),
        "one seat account": _with_rollup(EXTERNAL, executors=(SEAT_OF_VALIDATOR, *EXECUTORS[1:])),
        "nil as its allowed registrants": replace(GENESIS, registration=RegistrationRules(accounts=None)),
        "an allowed registrant": replace(GENESIS, registration=RegistrationRules(accounts=(fill(1),))),
        "a predecessor": _continue(GENESIS),
        "one encryption key": _with_validator(encryption_key=samples.get_encryption_key(3)),
        "an L1": _with_l1(),
        "a plug-in": _with_rollup(BETA, vm="counter", plugin=PLUGIN),
        "an evm rollup": _with_rollup(EVM),
        "a geth rollup": _with_rollup(GETH),
        "a client rollup": _with_client_rollup(),
        "the development flag": replace(GENESIS, is_development=True),
        "an optimistic rollup": _with_security(),
        "a validity rollup": _with_security(security=Security.VALIDITY),
    }
    cases = []
    for subject, genesis in subjects.items():
        names = ", ".join(sorted(genesis.extensions)) or "no extension"
        cases.append(Case(f"A genesis with {subject} has {names}", "N1.1", {"bytes": to_wire(genesis)}))
    return cases


@cache
def _list_genesis_cases() -> list[Case]:
    examples = Examples(rules="genesis#genesis")
    _add_valid_features(examples)
    _add_valid_limits(examples)
    _add_invalid_lists(examples)
    _add_invalid_identities(examples)
    _add_invalid_vm_settings(examples)
    _add_invalid_security(examples)
    _add_invalid_network_settings(examples)
    constraints = _derive_genesis_constraints()
    examples.extend(constraints.valid, constraints.invalid)
    return examples.to_cases(
        _describe_genesis, lambda genesis: {"genesis": to_wire(genesis)}, lambda genesis: genesis.extensions
    )


@samples.report_validity
def _decode_message(given: Json) -> Json:
    return {"message": type(messages.decode_message(from_hex(given["bytes"]), given["stream"])).__name__}


VOTE = Vote(VoteKind.NOTARIZE, epoch=0, view=2, digest=HEADER.digest, signature=SIGNATURE)
FINALIZATION = Certificate(
    VoteKind.FINALIZE, epoch=0, view=2, digest=HEADER.digest, signer_bitmap=b"\5", signatures=(SIGNATURE,) * 2
)
NULLIFY = replace(VOTE, kind=VoteKind.NULLIFY, view=3, digest=fill(0), is_resend=True, entry_certificate=FINALIZATION)
HAVE = messages.Have(entries=((1, 1, BATCH.digest),), delivered=(0, 1, 0, 0), late=(0, 2))
HELLO = messages.Hello(
    genesis_hash=GENESIS.hash,
    epoch=0,
    view=3,
    finalized_height=1,
    finalized_view=2,
    finalized_digest=HEADER.digest,
    certificates=(FINALIZATION,),
    votes=(NULLIFY,),
    have=HAVE,
)
EQUIVOCATION = Equivocation(rule=1, epoch=0, signer=2, number=7, first=OFFENCE.first, second=OFFENCE.second)
SIGNED_DIGEST = SignedDigest(
    SignatureKind.NOTARIZE, epoch=0, signer=1, number=2, digest=HEADER.digest, signature=SIGNATURE
)
BRIDGE = BridgeState(ether_root=fill(1), ether_total=2, inbox_count=3, inbox_hash=fill(4))
L1_CERTIFICATE = L1Certificate(BRIDGE, signer_bitmap=b"\1", signatures=(bytes(65),))
EPOCH_CHANGE = EpochChange(COMMITMENT, CHAIN.certificate, GENESIS.committee.validators)
GET_BATCHES = messages.GetBatches(lane=1, tip_digest=BATCH.digest, low=1, high=16)
EMPTY_RESPONSE = messages.SyncResponse(blocks=(), commitment=None, oldest=1, newest=9)
UNSIGNED_REPORT = messages.LinkReport(
    epoch=0, author=1, unreachable_bitmap=b"\5", needs_reports=True, time_ms=9, view=2, positions=()
)


class _RawMessage(NamedTuple):
    """Bytes, or an array of a message number and a body, on any stream."""

    stream: str
    content: object


def _make_message_input(message: object) -> Json:
    """Return the input for a raw message, or for a body under its own number on its own stream."""
    if isinstance(message, _RawMessage):
        return {"stream": message.stream, "bytes": to_wire(message.content)}
    routes = {cls: (stream, number) for stream, table in messages.MESSAGES.items() for number, cls in table.items()}
    stream, number = routes[type(message)]
    return {"stream": stream, "bytes": to_wire((number, message))}


def _list_message_bodies() -> list[object]:
    """Return a valid body of each type."""
    block = FinalizedBlock(HEADER, FINALIZATION, batches=(BATCH,))
    manifest = messages.SnapshotManifest(HEADER, size=3, chunks=(fill(1),), chain=CHAIN)
    return [
        HELLO,
        HAVE,
        Proposal(HEADER, (FINALIZATION,), SIGNATURE),
        VOTE,
        FINALIZATION,
        BATCH,
        CHAIN.certificate,
        messages.GetBlockHeaders(HEADER.digest, count=64),
        messages.BlockHeaders((HEADER, GENESIS.header)),
        CommitmentVote(epoch=0, height=5, digest=COMMITMENT.digest, signature=SIGNATURE),
        GET_BATCHES,
        messages.Batches(lane=1, batches=(BATCH,)),
        messages.SyncRequest(from_height=1, count=32),
        replace(EMPTY_RESPONSE, blocks=(block,), commitment=CHAIN.certificate, epoch_change=EPOCH_CHANGE),
        messages.GetSnapshot(above=4),
        messages.SnapshotOffer(oldest=1, newest=9, manifest=manifest),
        messages.GetSnapshotChunk(height=5, index=0),
        messages.SnapshotChunk(height=5, index=0, data=b"abc"),
        messages.GetStateNodes(height=5, namespace=1, nodes=((b"\3", fill(1)),)),
        messages.StateNodes(request=fill(2), preimages=(b"abc",)),
        messages.EvidenceMessage(EQUIVOCATION),
        SIGNED_DIGEST,
        messages.GetCertificates(low=1, high=1),
        messages.GetEpochChanges(first=3),
        messages.EpochChanges((EPOCH_CHANGE,)),
        L1Vote(epoch=0, signature=bytes(65)),
        RangeVote(epoch=0, end_index=7, inbox_hash=HEADER.digest, signature=SIGNATURE),
        messages.DecryptionShares(epoch=0, height=5, shares=bytes(97)),
        replace(UNSIGNED_REPORT, positions=(1, 0, 3, 0), signature=SIGNATURE),
        messages.ForwardedProposal(HEADER, SIGNATURE),
        messages.BlockShares(height=1, shares=(ValidatorShares(0, bytes(97)),)),
    ]


def _add_message_variants(examples: Examples) -> None:
    """Add further forms of requests, responses and reports, both valid and invalid."""

    def with_shares(*shares: ValidatorShares) -> messages.SyncResponse:
        return replace(EMPTY_RESPONSE, blocks=(FinalizedBlock(HEADER, finalization=None, batches=(), shares=shares),))

    def with_head(certificate: Certificate) -> messages.SyncResponse:
        return replace(EMPTY_RESPONSE, head=messages.HeadProof(HEADER, certificate, changes=(EPOCH_CHANGE,)))

    first_shares = messages.BlockShares(height=9, shares=(ValidatorShares(1, bytes(97)),))
    signed_nullify = replace(SIGNED_DIGEST, kind=SignatureKind.NULLIFY, digest=fill(0))
    examples.accept(
        "A sync response with only the shares of a block",
        replace(EMPTY_RESPONSE, first_shares=first_shares),
    )
    examples.accept("A sync response with a head proof", with_head(FINALIZATION))
    examples.accept("A block with shares of validator 127", with_shares(ValidatorShares(127, bytes(97))))
    examples.accept("A request for one batch", replace(GET_BATCHES, low=1, high=1))
    examples.accept("A signed nullify vote", signed_nullify)

    examples.reject("A signed nullify vote with a block digest", replace(signed_nullify, digest=fill(1)))
    examples.reject("A request for the batch at position 0", replace(GET_BATCHES, low=0, high=1))
    examples.reject("A request for descending positions", replace(GET_BATCHES, low=2, high=1))
    examples.reject("A request for descending views", messages.GetCertificates(low=2, high=1))
    examples.reject("A head proof with a notarization", with_head(replace(FINALIZATION, kind=VoteKind.NOTARIZE)))
    examples.reject("A head proof with another block's finalization", with_head(replace(FINALIZATION, digest=fill(1))))
    examples.reject("A block with shares of validator 128", with_shares(ValidatorShares(128, bytes(97))))
    examples.reject("A block with the shares of 129 validators", with_shares(*[ValidatorShares(0, b"")] * 129))
    examples.reject(
        "A link report whose bitmap ends with a zero byte", replace(UNSIGNED_REPORT, unreachable_bitmap=b"\5\0")
    )


def _add_invalid_framing(examples: Examples) -> None:
    """Add messages with a wrong number, stream or length."""
    examples.reject("The unknown number 19", _RawMessage("data", (19, ())))
    examples.reject("A vote on the data stream", _RawMessage("data", (4, VOTE)))
    examples.reject("A batch on the votes stream", _RawMessage("votes", (10, BATCH)))
    examples.reject("A number that is not in its shortest form", _RawMessage("votes", b"\x92\xcc\x04" + encode(VOTE)))
    examples.reject("A message with a trailing byte", _RawMessage("votes", encode((4, VOTE)) + b"\0"))
    examples.reject("A request of more than 256 bytes", _RawMessage("data", (15, (4, bytes(256)))))


def _add_invalid_bodies(examples: Examples) -> None:
    """Add bodies with a field that exceeds its limit or contradicts another field."""
    examples.reject("A Hello with 65 votes", replace(HELLO, votes=(VOTE,) * 65))
    examples.reject("A Have with descending late lanes", replace(HAVE, late=(2, 0)))
    proposal_kind: Any = SignatureKind.PROPOSAL
    examples.reject("A vote of kind PROPOSAL", replace(VOTE, kind=proposal_kind))
    examples.reject("A nullify vote with a block digest", replace(NULLIFY, digest=HEADER.digest))
    examples.reject("A notarize vote with an entry certificate", replace(VOTE, entry_certificate=FINALIZATION))
    examples.reject("A nullification with a block digest", replace(FINALIZATION, kind=VoteKind.NULLIFY))
    examples.reject(
        "Decryption shares of 28,907 bytes", messages.DecryptionShares(epoch=0, height=5, shares=bytes(28_907))
    )
    examples.reject("A request for 65 headers", messages.GetBlockHeaders(HEADER.digest, count=65))
    examples.reject("A request for 17 batches", replace(GET_BATCHES, low=1, high=17))
    examples.reject("A request for 33 blocks", messages.SyncRequest(from_height=1, count=33))
    examples.reject("A request for the certificates of view 0", messages.GetCertificates(low=0, high=1))
    examples.reject("A response with 33 epoch changes", messages.EpochChanges((EPOCH_CHANGE,) * 33))
    examples.reject(
        "An epoch change without validators", messages.EpochChanges((replace(EPOCH_CHANGE, next_validators=()),))
    )
    examples.reject("An L1 vote with a signature of 64 bytes", L1Vote(epoch=0, signature=SIGNATURE))
    examples.reject("A signed digest of kind EXECUTOR", replace(SIGNED_DIGEST, kind=SignatureKind.EXECUTOR))
    examples.reject(
        "An equivocation with equal digests", messages.EvidenceMessage(replace(EQUIVOCATION, second=EQUIVOCATION.first))
    )
    examples.reject("A proposal with 65 certificates", Proposal(HEADER, (FINALIZATION,) * 65, SIGNATURE), rules="V2.2")


def _list_message_cases() -> list[Case]:
    rule = "messages#peer-messages.1"
    bodies = _list_message_bodies()
    examples = Examples(rules=rule)
    for body in bodies:
        examples.accept(f"The message {type(body).__name__} on its stream", body)
    _add_message_variants(examples)
    _add_invalid_framing(examples)
    _add_invalid_bodies(examples)
    # A constraint is tested with the first body that has it, so this order keeps the file small.
    constraints = Constraints(is_valid=lambda body: _decode_message(_make_message_input(body))["valid"])
    for body in sorted(bodies, key=lambda candidate: len(encode(candidate))):
        constraints.add(f"The message {type(body).__name__}", rule, body)
    with_l1 = messages.EpochChanges((replace(EPOCH_CHANGE, l1_certificate=L1_CERTIFICATE),))
    examples.accept("An epoch change with an L1 certificate", with_l1)
    constraints.add("The message EpochChanges with an L1", rule, with_l1)
    examples.extend(constraints.valid, constraints.invalid)
    return examples.to_cases(_decode_message, _make_message_input, find_in_object)


HANDLERS = [
    Handler(
        "object_decoding",
        """Decode one object of objects.md without verifying it. Input: {type, bytes}, where type is Operation, Leg,
        Commitment or OutcomeLeaf. Output: {valid: false}, or {valid: true} with the digest of a leg or commitment.""",
        _decode_object,
        lambda: [case for case in _list_object_cases() if case.input["type"] in CLIENT_TYPES],
    ),
    Handler(
        "node_object_decoding",
        """Like object_decoding, for objects that a client may never decode. Input: {type, bytes}, where type is
        Attestation (with its kind), BatchHeader, BlockHeader, Bundle, Transfer or ListProof (a List file).
        Output: {valid: false}, or {valid: true} with the digest of an attestation or header.
        [staking] The type can also be Registration (K2), or Offence with its kind (K3).
        [directory] It can be RollupRequest (the argument of A51) or ExecutorKey (that of A52).
        [bridge] It can be InboxBody (B4).
        [secured-rollups] It can be Step, or UploadContent with its kind (W8).""",
        _decode_object,
        lambda: [case for case in _list_object_cases() if case.input["type"] not in CLIENT_TYPES],
    ),
    Handler(
        "batch_payload",
        """Hash a batch payload and list its items (objects.md, "Batch"). Input: {payload}.
        Output: {payload_hash, items}.""",
        _read_payload,
        _list_payload_cases,
    ),
    Handler(
        "genesis",
        """Decode and validate a genesis (genesis.md, "Genesis"). Input: {genesis (encoded)}. Output: {valid: false}, or
        {valid: true, genesis_hash, network_id, validators_hash, block_digest (of the genesis block)}. The
        checks of the initial state belong to the handler execution_genesis.""",
        _describe_genesis,
        lambda: [case for case in _list_genesis_cases() if not case.extensions],
    ),
    Handler(
        "extended_genesis",
        "The function of the handler genesis, for a genesis that has an extension (N1).",
        _describe_genesis,
        lambda: [case for case in _list_genesis_cases() if case.extensions],
    ),
    Handler(
        "genesis_extensions",
        """List the extensions of a valid genesis, whether or not the node implements them (N1).
        Input: {bytes (the encoded genesis)}. Output: {extensions (their names in alphabetical order)}.""",
        _name_extensions,
        _list_extension_cases,
    ),
    Handler(
        "peer_message",
        """Decode a peer message without verifying its signatures (messages.md).
        Input: {stream (votes or data), bytes}.
        Output: {valid: false} for a protocol violation, or {valid: true, message (its name in the table)}.""",
        _decode_message,
        _list_message_cases,
    ),
]

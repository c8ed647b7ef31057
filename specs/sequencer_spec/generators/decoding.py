"""Vectors for the canonical encoding, hashes, batch payloads, the genesis and peer messages."""

from dataclasses import replace
from functools import cache
from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.evidence import Equivocation, SignedDigest
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.samples import GENESIS, fill, make_leg, to_wire
from sequencer_spec.generators.variants import Constraints, Rows
from sequencer_spec.merkle import MerklePath
from sequencer_spec.proofs import CertifiedChain, ListProof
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
BATCH = Batch(BatchHeader(0, 1, 1, fill(0), compute_payload_hash(b"\x90"), 1, 0), SIGNATURE, b"\x90")
COMMITMENT = Commitment(fill(0x11), 0, 5, fill(0x22), 1_700_000_000_000, *(fill(0x11 * n) for n in range(3, 11)))
CHAIN = CertifiedChain((COMMITMENT,), CommitmentCertificate(0, 5, COMMITMENT.digest, b"\1", (SIGNATURE,)))


@samples.report_validity
def _decode_object(given: Json) -> Json:
    value = decode(from_hex(given["bytes"]), TYPES[given["type"]])
    return {"digest": to_hex(value.digest)} if given["type"] in DIGESTED_TYPES else {}


def _derive_object_rows() -> tuple[Rows, Rows]:
    """Return the rows for the constraints of each type. The client's types come first, so they get the shared ones."""
    four = range(4)
    conditions = {
        "an expected amount": Equals("a", 1),
        "expected bytes": Equals("a", b"a"),
        "a minimum": AtLeast("a", 1),
        "a range": InRange("a", 1, 2),
        "a nonce": NonceIs(fill(1), 1),
    }
    leg = make_leg(access=tuple((f"kv/{i}", AccessMode.READ) for i in four), entries=(b"a",))
    verdict = BundleVerdict(3, fill(1), Verdict.YES, "", tuple((i, "a", 1) for i in four), fill(2))
    refusal = replace(verdict, verdict=Verdict.NO, reason="TOO_LOW@legs[0]", outputs=())
    assertion = Assertion(3, 5, 0, fill(1), (Void(fill(3)), Applied(fill(2))))
    step = Step(None, samples.TRANSFER, 5, 6, ((0, "a", 1),))
    signed = [(fill(i), SIGNATURE) for i in (1, 2)]
    segments = [ProvenSegments(i + 1, 0, 1, fill(1), 2, tuple(four)) for i in four]
    hosts = (fill(2), fill(3), fill(4))
    proofs = (SIGNATURE, bytes(65), bytes(65), (SIGNATURE,) * 3)
    examples: list[tuple[str, str, Any]] = [
        ("An operation", "operation", Operation("put", (1, "a", b"a"))),
        ("An operation with a reference", "operation", Operation("put", (OutputReference(0, "a"),))),
        ("A leg", "leg", leg),
        *(
            (f"A leg with {text}", "condition", make_leg(conditions=(condition,)))
            for text, condition in conditions.items()
        ),
        ("A commitment", "commitment", COMMITMENT),
        ("An abort", "outcomeleaf", OutcomeLeaf(fill(1), Status.ABORT, "CONTENDED", 1_000)),
        ("A bundle", "bundle", samples.make_bundle(make_leg(operations=()), deps=(fill(1),))),
        ("A batch header", "batchheader", BATCH.header),
        ("A block header", "blockheader", HEADER),
        ("A YES", "bundleverdict", samples.make_list(verdict)),
        ("A NO", "bundleverdict", samples.make_list(refusal)),
        ("A list", "verdictlist", samples.make_list(refusal, replace(refusal, bundle_id=fill(3)))),
        ("A root", "rootattestation", RootAttestation(3, 5, 4, fill(1), fill(2))),
        ("An assertion", "assertion", assertion),
        ("A transfer", "transfer", samples.TRANSFER),
        ("A step", "step", step),
        ("A challenge", "challenge", Challenge(assertion, (fill(1),), 0, step, (b"a",))),
        ("A validity proof", "validityproof", ValidityProof(tuple(segments), b"proof")),
        ("A request for an embedded rollup", "A51", RollupRequest("notes", "transfer", state_quota=1)),
        (
            "A request for an EVM",
            "A51",
            RollupRequest("notes", "evm", (fill(1),), None, 0, 10**7, bytes(20), bytes(20)),
        ),
        ("A request for a plug-in", "A51", RollupRequest("notes", "shop", (fill(1),), Plugin("1.0", True))),
        ("An executor's key", "A52", ExecutorKey(3, 0, samples.ALICE, SIGNATURE)),
        ("A registration", "K2", Registration("v4", fill(1), bytes(20), bytes(33), hosts, "a:1", *proofs)),
        ("An offence", "K3", ConsensusOffence(fill(1), 1, 0, 7, *signed)),
        ("A nullify and a finalize vote", "K3", ConsensusOffence(fill(1), 3, 0, 7, (fill(0), SIGNATURE), signed[1])),
        ("An L1 offence", "K3", L1Offence(bytes(20), 0, (bytes(320), bytes(65)), (b"\1" * 320, bytes(65)))),
        ("A range", "B4", InboxBody(0, 0, fill(1), (b"\4",), (fill(1),))),
    ]
    constraints = Constraints()
    for subject, section, sample in examples:
        constraints.add(subject, section if section[0].isupper() else f"objects#{section}", sample)

    def name_types(rows: Rows) -> Rows:
        return [
            (subject, rules, (next(name for name, kind in TYPES.items() if isinstance(value, kind)), value))
            for subject, rules, value in rows
        ]

    return name_types(constraints.valid), name_types(constraints.invalid)


@cache
def _list_object_cases() -> list[Case]:
    def argument(text: str) -> tuple[str, bytes]:
        return "Operation", bytes.fromhex("92 a3707574 91" + text)

    def operation(*arguments: Any, name: str = "put") -> tuple[str, Operation]:
        return "Operation", Operation(name, arguments)

    def leg(*operations: Operation, **changes: Any) -> tuple[str, Leg]:
        return "Leg", replace(make_leg(1, *operations), **changes)

    def verdict(**changes: Any) -> tuple[str, Attestation]:
        return "Attestation", samples.make_list(
            replace(BundleVerdict(3, fill(1), Verdict.YES, "", (), fill(2)), **changes)
        )

    def assertion(*results: object) -> tuple[str, object]:
        return "Attestation", (Assertion.KIND, 3, 5, 0, fill(1), results)

    references = (Operation("put", (OutputReference(0, "a"),) * 8),) * 4
    read = AccessMode.READ
    no = {"verdict": Verdict.NO, "reason": "TOO_LOW@legs[1].conditions[0]"}
    zero = fill(0), SIGNATURE
    legs = "objects#leg"
    attestations = "objects#bundleverdict"
    valid = [
        ("The largest integer", "1 2", operation(U64_MAX)),
        ("An operation with arguments of the largest sizes", "2", operation("é" * 64, bytes(1_024), *range(6))),
        ("A text that starts with a byte order mark", "1 2", operation("\ufeffa")),
        ("A leg with 32 references", legs, leg(*references)),
        ("A leg with 32 references in five operations", legs, leg(*references, Operation("put", ()))),
        ("A leg with an access set", legs, leg(access=(("B", read), ("a", AccessMode.WRITE)))),
        ("A batch header", "objects#batchheader", ("BatchHeader", BATCH.header)),
        ("A block header with flags 15", "objects#blockheader", ("BlockHeader", replace(HEADER, flags=15))),
        ("A commitment", "objects#commitment", ("Commitment", COMMITMENT)),
        ("A YES with outputs", attestations, verdict(outputs=((0, "b", 1), (1, "a", 0)))),
        ("A NO with a reason", attestations, verdict(**no)),
        (
            "A nullify and a finalize vote for the zero digest",
            "K3",
            ("Offence", ConsensusOffence(fill(1), 3, 0, 7, zero, zero)),
        ),
        ("An assertion", "objects#assertion", assertion(Applied(fill(2), samples.TRANSFER), Void(fill(3)))),
    ]
    invalid = [
        ("A negative integer", "1", argument("ff")),
        ("A float", "1", argument("cb3ff0000000000000")),
        ("A map", "1", argument("80")),
        ("An extension", "1", argument("d40100")),
        ("A text that is not UTF-8", "1", argument("a1ff")),
        ("A text with a surrogate", "1", argument("a3eda080")),
        ("The integer 127 in two bytes", "2 6 G2.2", argument("cc7f")),
        ("The integer 65,535 in five bytes", "2 6", argument("ce0000ffff")),
        ("A positive integer in a signed format", "2 6", argument("d10100")),
        ("A short text with a length byte", "2 6", argument("d90161")),
        ("A short byte string with a 16-bit length", "2 6", argument("c5000161")),
        ("A short array with a 16-bit length", "2 6", argument("dc000200a161")),
        ("An object with a trailing byte", "3 G2.2", argument("00c0")),
        ("A truncated object", "6", argument("c40261")),
        ("An empty input", "6", ("Operation", b"")),
        ("An array of 65,537 elements", "4", ("ListProof", ListProof(CHAIN, 1, (b"",) * 65_537, MerklePath(0, 1, ())))),
        ("A text of 1,025 bytes", "5", ("OutcomeLeaf", OutcomeLeaf(fill(1), Status.ABORT, "x" * 1_025, 1_000))),
        ("An object with a surplus field", "objects#encoding", ("Operation", ("put", (), None))),
        ("An object without its last field", "objects#encoding", ("Leg", (1, fill(1), (), (), None))),
        ("A boolean in place of an integer", "objects#encoding", leg(rollup=True)),
        ("A name with a capital letter", "objects#encoding", operation(name="Put")),
        ("A state key that ends with a newline", "objects#encoding", leg(conditions=(AtLeast("a\n", 1),))),
        ("A text argument of 65 characters in 130 bytes", "objects#operation", operation("é" * 65)),
        ("A nil argument", "objects#operation", operation(None)),
        ("A condition of kind 7", "objects#condition", leg(conditions=((7, 1, 2),))),
        ("A leg with 33 references", legs, leg(*references, Operation("put", (OutputReference(0, "a"),)))),
        ("A pending outcome", "objects#outcomeleaf", ("OutcomeLeaf", OutcomeLeaf(fill(1), Status.PENDING, "", 1_000))),
        ("A YES with a reason", attestations, verdict(reason=no["reason"])),
        ("A NO whose reason has no path", attestations, verdict(verdict=Verdict.NO, reason="TOO_LOW")),
        ("A NO with outputs", attestations, verdict(**no, outputs=((0, "a", 1),))),
        ("A range with 17 forced items", "B4", ("InboxBody", InboxBody(0, 0, fill(1), (b"\2",) * 17, (fill(1),)))),
        ("An assertion with 257 results", "objects#assertion", assertion(*[Void(fill(3))] * 257)),
    ]
    within, outside = _derive_object_rows()
    cases = samples.list_validity_cases(
        _decode_object, lambda pair: {"type": pair[0], "bytes": to_wire(pair[1])}, valid + within, invalid + outside
    )
    return samples.expand_rules("objects#encoding", cases)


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
        Case(
            "A well-formed payload has its items, even invalid ones", "objects#batch", {"payload": to_wire([b"a", b""])}
        ),
        *(
            Case(f"A payload with {fault} has no items", "objects#batch.1", {"payload": to_hex(payload)}, True)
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
        "min_decide_within": genesis.min_decide_within,
    }


def _list_genesis_cases() -> list[Case]:
    def rollup(index: int, **changes: Any) -> Genesis:
        return replace(
            GENESIS,
            rollups=tuple(replace(rollup, **changes) if rollup.id == index else rollup for rollup in GENESIS.rollups),
        )

    def validator(**changes: Any) -> Genesis:
        return replace(GENESIS, validators=(*GENESIS.validators[:3], replace(GENESIS.validators[3], **changes)))

    def parameters(**changes: Any) -> Genesis:
        return replace(GENESIS, parameters=Parameters(**changes))

    def with_l1(*addresses: bytes) -> Genesis:
        validators = tuple(
            replace(validator, l1_address=addresses[i]) for i, validator in enumerate(GENESIS.validators)
        )
        return replace(GENESIS, validators=validators, l1=L1Config(1, b"\xcc" * 20))

    def with_second_external(public_key: bytes) -> Genesis:
        first = GENESIS.get_rollup(samples.EXTERNAL)
        second = replace(first, id=99, name="second", executors=(replace(first.executors[0], public_key=public_key),))
        return replace(GENESIS, rollups=(*GENESIS.rollups, second))

    def client(**changes: Any) -> Genesis:
        return rollup(samples.GETH, **{"vm": "client", "chain_id": 0, **changes})

    def secure(index: int = samples.EXTERNAL, security: str = Security.OPTIMISTIC, **changes: Any) -> Genesis:
        return rollup(index, **{"security": security, "gas_per_second": 4_000_000, **changes})

    addresses = [bytes([index]) * 20 for index in range(1, 5)]
    external = samples.EXTERNAL
    executors = GENESIS.get_rollup(samples.EXTERNAL).executors
    copied = replace(executors[0], public_key=GENESIS.validators[0].public_key)
    seated = replace(executors[0], account=GENESIS.validators[0].public_key)
    oversized = (replace(GENESIS.rollups[0], state_quota=2**40 + 1), *GENESIS.rollups[1:])
    crowded = replace(parameters(max_batch_bytes=1 << 20), validators=samples.list_validators(*[1] * 64))
    continued = samples.make_continuation(with_l1(*addresses), 7, 90)

    def upgrade(next_size: int, is_closing: bool = True) -> Genesis:
        recovery = samples.make_continuation(parameters(max_batch_bytes=1 << 20), 7, 90, is_closing)
        assert recovery.predecessor is not None
        members = crowded.founders.validators
        kept = replace(recovery.predecessor, committees=(members[1:8], members[:next_size]), is_recovery=False)
        return replace(recovery, predecessor=kept)

    valid = [
        ("An upgrade whose committees differ from its founders", "15 23 24 U3", upgrade(63)),
        ("A continuation within an epoch", "19 U3", continued),
        ("A continuation after a closing block", "19 U3", samples.make_continuation(secure(), 7, 90, True)),
        ("A genesis with every kind of rollup", "1 3 5 6 7", GENESIS),
        ("An optimistic rollup", "20 22", secure()),
        ("An optimistic rollup with a plug-in", "20", secure(vm="counter", plugin=Plugin("1.0", True))),
        ("A validity rollup", "21", secure(security=Security.VALIDITY)),
        ("A genesis with initial state", "2", rollup(1, state=(("B", 1), ("a", b"blue")))),
        ("A genesis with fee balances", "4", replace(GENESIS, fee_balances=((fill(1), 5), (fill(2), 0)))),
        ("A genesis with a plug-in", "objects#genesis", rollup(1, vm="counter", plugin=Plugin("1.0", True))),
        ("A rollup with 16 executors", "5", rollup(external, executors=samples.list_executors("x", 16))),
        ("A second external rollup with its own executor key", "7", with_second_external(samples.ALICE)),
        ("A genesis with open staking", "objects#genesis", replace(GENESIS, allowed_validators=None)),
        ("A genesis with allowed validators", "17", replace(GENESIS, allowed_validators=(fill(1), fill(2)))),
        ("A genesis with an L1", "16", with_l1(*addresses)),
        ("A validator with its own stake account", "objects#validator", validator(account=fill(7))),
        (
            "A pace of twice the base timeout, which is also the longest",
            "14",
            parameters(pace_ms=600, max_view_timeout_ms=300),
        ),
        ("A validator's account with a seat of an attested rollup", "22", rollup(external, executors=(seated,))),
        (
            "A committee whose faulty leaders have exactly F",
            "A21",
            replace(GENESIS, validators=samples.list_validators(2, 1, 1, 1, 1, 1)),
        ),
        ("A client rollup with the highest gas rate", "12", client(gas_per_second=50_000_000)),
        ("A committee of ten", "A21", replace(GENESIS, validators=samples.list_validators(*[1] * 10))),
        (
            "A committee with unequal powers",
            "A21",
            replace(GENESIS, validators=samples.list_validators(9, 1, 1, 1, 1, 1, 1)),
        ),
        (
            "A committee whose longest run of faulty leaders spans two cycles of the schedule",
            "A21",
            # These priorities never tie, so the schedule does not depend on the genesis hash.
            replace(GENESIS, validators=samples.list_validators(156, 196, 197, 1, 179)),
        ),
    ]
    invalid = [
        ("A genesis with descending rollups", "1", replace(GENESIS, rollups=GENESIS.rollups[::-1])),
        ("A repeated allowed validator", "17", replace(GENESIS, allowed_validators=(fill(1), fill(1)))),
        ("A repeated rollup id", "1", rollup(2, id=1)),
        ("A repeated state key", "2", rollup(1, state=(("a", 1), ("a", 2)))),
        ("A rollup with descending executors", "3", rollup(external, executors=executors[::-1])),
        ("A repeated fee account", "4", replace(GENESIS, fee_balances=((fill(1), 5), (fill(1), 6)))),
        ("An external rollup without executors", "5", rollup(external, executors=())),
        ("A rollup with 17 executors", "5", rollup(external, executors=samples.list_executors("x", 17))),
        ("An embedded rollup with executors", "6", rollup(external, kind=RollupKind.EMBEDDED)),
        ("A key that two validators share", "7", validator(public_key=GENESIS.validators[0].public_key)),
        ("An executor with a validator's key", "7", rollup(external, executors=(copied,))),
        ("A key that executors of two rollups share", "7", with_second_external(executors[-1].public_key)),
        ("A key of small order", "8 G3.3", validator(public_key=(1).to_bytes(32, "little"))),
        ("A repeated validator name", "9", validator(name="v0")),
        ("A repeated rollup name", "9", rollup(2, name="alpha")),
        ("A repeated Ethereum chain id", "9", rollup(samples.GETH, chain_id=901)),
        ("A rollup with id 0", "10", rollup(1, id=0)),
        ("A rollup called system", "10", rollup(1, name="system")),
        ("An external data rollup", "11", rollup(external, vm="data")),
        ("A geth rollup below the lowest gas rate", "12", rollup(samples.GETH, gas_per_second=3_999_999)),
        ("A geth rollup above its highest gas rate", "12", rollup(samples.GETH, gas_per_second=35_000_001)),
        ("An embedded rollup with a gas rate", "12", rollup(samples.EVM, gas_per_second=4_000_000)),
        ("An embedded client rollup", "11", client(kind=RollupKind.EMBEDDED, executors=())),
        ("A client rollup with a state", "11", client(state=(("kv/a", 1),))),
        ("A client rollup with a chain id", "12", client(chain_id=903)),
        ("A client rollup below the lowest gas rate", "12", client(gas_per_second=3_999_999)),
        ("A secured client rollup", "20 W1.1", client(security=Security.OPTIMISTIC)),
        ("An embedded geth rollup", "11", rollup(samples.EVM, vm="geth")),
        ("An evm rollup without a chain id", "12", rollup(samples.EVM, chain_id=0)),
        ("A transfer rollup in a call group", "12", rollup(1, call_group=1)),
        ("A transfer rollup with a fee recipient", "objects#genesis", rollup(1, fee_recipient=bytes(20))),
        ("A short fee recipient", "objects#genesis", rollup(samples.EVM, fee_recipient=bytes(19))),
        ("A transfer rollup with a chain id", "12", rollup(1, chain_id=5)),
        ("An unknown security setting", "objects#genesis", secure(security="trusted")),
        ("A secured rollup without a gas rate", "12 W1.1", secure(gas_per_second=0)),
        ("A secured embedded rollup", "20 W1.1", secure(1)),
        ("A secured geth rollup", "20 W1.1", secure(samples.GETH)),
        ("A validity rollup with the VM amm", "21", secure(security=Security.VALIDITY, vm="amm")),
        ("A validity rollup with a plug-in", "21", secure(security=Security.VALIDITY, plugin=Plugin("1.0", True))),
        ("A validator's account with a seat of a secured rollup", "22 W1.1", secure(executors=(seated,))),
        (
            "A separate stake account with such a seat",
            "22",
            replace(validator(account=executors[0].public_key), rollups=secure().rollups),
        ),
        ("An executor's key of small order", "8", with_second_external((1).to_bytes(32, "little"))),
        ("A standard state with an amount", "objects#genesis", replace(GENESIS, ethereum_state=(("c/0", 1),))),
        ("A name of 33 characters in 66 bytes", "objects#genesis", replace(GENESIS, name="é" * 33)),
        ("A challenge window of no time", "14", parameters(challenge_ms=0)),
        ("Another signature scheme", "13", replace(GENESIS, scheme="ed25519-zip215")),
        ("A state quota above 1 TiB", "18", replace(GENESIS, rollups=oversized)),
        ("A continuation that precedes its predecessor", "19", replace(continued, time_ms=GENESIS.time_ms - 1)),
        ("An upgrade within an epoch", "24", upgrade(1, is_closing=False)),
        ("An upgrade whose second committee is too large for its batches", "15", upgrade(64)),
        ("A later protocol version", "23", replace(GENESIS, protocol_version=GENESIS.protocol_version + 1)),
        ("A lane advance of 17", "14", parameters(max_lane_advance=17)),
        ("A pace above twice the base timeout", "14", parameters(pace_ms=601)),
        ("A batch limit above a lane's share of memory", "15", crowded),
        ("A gas cap below 2^24", "14", parameters(evm_max_item_gas=2**24 - 1)),
        ("An epoch of 499 ms", "14", parameters(epoch_ms=499)),
        ("A genesis with an L1 and a validator without an L1 address", "16", with_l1(*addresses[:3], b"")),
        ("An L1 address that two validators share", "16", with_l1(*addresses[:3], addresses[0])),
    ]

    def name_entries(prefix: str) -> tuple[tuple[str, bytes], ...]:
        return tuple((f"{prefix}/{number}", b"\1") for number in range(4))

    keys = tuple(map(fill, range(1, 5)))
    outer = GENESIS.get_rollup(external)
    owned = replace(executors[0], account=fill(8))
    plugin = replace(outer, vm="shop", plugin=Plugin("1.0", True), executors=(owned,), state=(("a", 1), ("b", b"a")))
    founder = replace(continued.validators[0], account=fill(7))
    small = replace(GENESIS, validators=(founder,), rollups=(plugin,), fee_balances=((fill(1), 5),))
    resumed = samples.make_continuation(replace(small, rollups=GENESIS.rollups[:1], fee_balances=(), l1=continued.l1))
    listed = replace(outer, id=4, executors=samples.list_executors("x", 4), state=name_entries("kv"))
    large = replace(
        with_l1(*addresses),
        validators=tuple(replace(validator, account=keys[i]) for i, validator in enumerate(continued.validators)),
        rollups=(
            *(replace(GENESIS.get_rollup(samples.EVM), id=i, name=f"r{i}", chain_id=i) for i in (1, 2, 3)),
            listed,
        ),
        fee_balances=tuple((key, 5) for key in keys),
        allowed_validators=keys,
        registration=RegistrationRules(keys, (1, 2, 3, 4)),
        ethereum_state=name_entries("c"),
    )
    roomy = rollup(samples.EVM, state_quota=1 << 40)
    valid.append(("An EVM rollup with the largest state quota and no L1", "18", roomy))
    valid.append(("An EVM rollup with that quota and an L1", "18", replace(with_l1(*addresses), rollups=roomy.rollups)))
    constraints = Constraints()
    constraints.add(
        "A genesis",
        "objects#genesis",
        replace(small, allowed_validators=keys[:1], registration=RegistrationRules(keys[:1], (1,))),
    )
    constraints.add("A continuation", "objects#genesis", resumed)
    constraints.add_rules("A genesis of longer lists", "objects#genesis", large)
    valid = valid + constraints.valid
    invalid = invalid + constraints.invalid
    cases = samples.list_validity_cases(
        _describe_genesis, lambda genesis: {"genesis": to_wire(genesis)}, valid, invalid
    )
    return samples.expand_rules("objects#genesis", cases)


@samples.report_validity
def _decode_message(given: Json) -> Json:
    return {"message": type(messages.decode_message(from_hex(given["bytes"]), given["stream"])).__name__}


def _list_message_cases() -> list[Case]:
    vote = Vote(VoteKind.NOTARIZE, 0, 2, HEADER.digest, SIGNATURE)
    certificate = Certificate(VoteKind.FINALIZE, 0, 2, HEADER.digest, b"\5", (SIGNATURE,) * 2)
    nullify = Vote(VoteKind.NULLIFY, 0, 3, fill(0), SIGNATURE, True, certificate)
    have = messages.Have(((1, 1, BATCH.digest),), (0, 1, 0, 0), (0, 2))
    equivocation = Equivocation(1, 0, 2, 7, (fill(1), SIGNATURE), (fill(2), SIGNATURE))
    hello = messages.Hello(GENESIS.hash, 0, 3, 1, 2, HEADER.digest, (certificate,), (nullify,), have)
    l1_certificate = L1Certificate(BridgeState(fill(1), 2, 3, fill(4)), b"\1", (bytes(65),))
    change = EpochChange(COMMITMENT, CHAIN.certificate, GENESIS.committee.validators, l1_certificate)
    bodies = [
        *(hello, have, Proposal(HEADER, (certificate,), SIGNATURE), vote, certificate, BATCH, CHAIN.certificate),
        messages.GetBlockHeaders(HEADER.digest, 64),
        messages.BlockHeaders((HEADER, GENESIS.header)),
        CommitmentVote(0, 5, COMMITMENT.digest, SIGNATURE),
        messages.GetBatches(1, BATCH.digest, 1, 16),
        messages.Batches(1, (BATCH,)),
        messages.SyncRequest(1, 32),
        messages.SyncResponse((FinalizedBlock(HEADER, certificate, (BATCH,)),), CHAIN.certificate, 1, 9, change),
        messages.GetSnapshot(4),
        messages.SnapshotOffer(1, 9, messages.SnapshotManifest(HEADER, 3, (fill(1),), CHAIN)),
        messages.GetSnapshotChunk(5, 0),
        messages.SnapshotChunk(5, 0, b"abc"),
        messages.GetStateNodes(5, 1, ((b"\3", fill(1)),)),
        messages.StateNodes(fill(2), (b"abc",)),
        messages.EvidenceMessage(equivocation),
        SignedDigest(2, 0, 1, 2, HEADER.digest, SIGNATURE),
        messages.GetCertificates(1, 1),
        messages.GetEpochChanges(3),
        messages.EpochChanges((change,)),
        L1Vote(0, bytes(65)),
        RangeVote(0, 7, HEADER.digest, SIGNATURE),
        messages.DecryptionShares(0, 5, bytes(97)),
        messages.LinkReport(0, 1, b"\5", True, 9, 2, (1, 0, 3, 0), SIGNATURE),
        messages.ForwardedProposal(HEADER, SIGNATURE),
    ]
    routes = {cls: (stream, number) for stream, table in messages.MESSAGES.items() for number, cls in table.items()}

    def send(body: object) -> tuple[str, object]:
        stream, number = routes[type(body)]
        return stream, (number, body)

    def sync(*shares: ValidatorShares) -> tuple[str, object]:
        return send(messages.SyncResponse((FinalizedBlock(HEADER, None, (), shares),), None, 1, 9, None))

    rule = "messages#peer-messages.1"
    valid = [(f"The message {type(body).__name__} on its stream", rule, send(body)) for body in bodies]
    only_shares = messages.SyncResponse((), None, 1, 9, None, messages.BlockShares(9, (ValidatorShares(1, bytes(97)),)))
    valid.append(("A sync response with only the shares of a block", "H10", send(only_shares)))
    finalization = replace(certificate, kind=VoteKind.FINALIZE, view=HEADER.view, digest=HEADER.digest)

    def prove_head(proof: Certificate) -> tuple[str, object]:
        return send(messages.SyncResponse((), None, 1, 9, head=messages.HeadProof(HEADER, proof, (change,))))

    valid.append(("A sync response with a head proof", rule, prove_head(finalization)))
    valid.append(("A block with shares of validator 127", "H10", sync(ValidatorShares(127, bytes(97)))))
    valid.append(("A request for one batch", rule, send(messages.GetBatches(1, BATCH.digest, 1, 1))))
    valid.append(("A signed nullify vote", rule, send(SignedDigest(3, 0, 1, 2, fill(0), SIGNATURE))))
    violations = {
        "A signed nullify vote with a block digest": send(SignedDigest(3, 0, 1, 2, fill(1), SIGNATURE)),
        "A request for the batch at position 0": send(messages.GetBatches(1, BATCH.digest, 0, 1)),
        "A request for descending positions": send(messages.GetBatches(1, BATCH.digest, 2, 1)),
        "A request for descending views": send(messages.GetCertificates(2, 1)),
        "A head proof with a notarization": prove_head(replace(finalization, kind=VoteKind.NOTARIZE)),
        "A head proof with another block's finalization": prove_head(replace(finalization, digest=fill(1))),
        "A block with shares of validator 128": sync(ValidatorShares(128, bytes(97))),
        "A block with the shares of 129 validators": sync(*[ValidatorShares(0, b"")] * 129),
        "A link report whose bitmap ends with a zero byte": send(messages.LinkReport(0, 1, b"\5\0", True, 9, 2, ())),
        "The unknown number 19": ("data", (19, ())),
        "A vote on the data stream": ("data", (4, vote)),
        "A batch on the votes stream": ("votes", (10, BATCH)),
        "A number that is not in its shortest form": ("votes", b"\x92\xcc\x04" + encode(vote)),
        "A message with a trailing byte": ("votes", encode((4, vote)) + b"\0"),
        "A request of more than 256 bytes": ("data", (15, (4, bytes(256)))),
        "A Hello with 65 votes": send(replace(hello, votes=(vote,) * 65)),
        "A Have with descending late lanes": send(replace(have, late=(2, 0))),
        "A vote of kind PROPOSAL": ("votes", (4, (1, 0, 2, HEADER.digest, SIGNATURE, False, None))),
        "A nullify vote with a block digest": send(replace(nullify, digest=HEADER.digest)),
        "A notarize vote with an entry certificate": send(replace(vote, entry_certificate=certificate)),
        "A nullification with a block digest": send(replace(certificate, kind=VoteKind.NULLIFY)),
        "Decryption shares of 28,907 bytes": send(messages.DecryptionShares(0, 5, bytes(28_907))),
        "A request for 65 headers": send(messages.GetBlockHeaders(HEADER.digest, 65)),
        "A request for 17 batches": send(messages.GetBatches(1, BATCH.digest, 1, 17)),
        "A request for 33 blocks": send(messages.SyncRequest(1, 33)),
        "A request for the certificates of view 0": send(messages.GetCertificates(0, 1)),
        "A response with 33 epoch changes": send(messages.EpochChanges((change,) * 33)),
        "An epoch change without validators": send(messages.EpochChanges((replace(change, next_validators=()),))),
        "An L1 vote with a signature of 64 bytes": send(L1Vote(0, SIGNATURE)),
        "A signed digest of kind EXECUTOR": send(SignedDigest(7, 0, 1, 2, HEADER.digest, SIGNATURE)),
        "An equivocation with equal digests": send(
            messages.EvidenceMessage(replace(equivocation, second=equivocation.first))
        ),
    }
    invalid = [(subject, rule, sent) for subject, sent in violations.items()]
    invalid.append(("A proposal with 65 certificates", "V2.2", send(Proposal(HEADER, (certificate,) * 65, SIGNATURE))))

    def give(sent: tuple[str, object]) -> Json:
        return {"stream": sent[0], "bytes": to_wire(sent[1])}

    constraints = Constraints(lambda body: _decode_message(give(send(body)))["valid"])
    for body in sorted(bodies, key=lambda candidate: len(encode(candidate))):
        constraints.add(f"The message {type(body).__name__}", rule, body)
    valid += [(subject, rules, send(body)) for subject, rules, body in constraints.valid]
    invalid += [(subject, rules, send(body)) for subject, rules, body in constraints.invalid]
    return samples.list_validity_cases(_decode_message, give, valid, invalid)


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
        Attestation, UploadContent (W8) or Offence (K3), each with its kind,
        or BatchHeader, BlockHeader, Bundle, Transfer, Step, ListProof (a List file), InboxBody (B4),
        Registration (K2), RollupRequest (the argument of A51) or ExecutorKey (that of A52).
        Output: {valid: false}, or {valid: true} with the digest of an attestation or header.""",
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
        """Decode and validate a genesis (objects.md, "Genesis"). Input: {genesis (encoded)}. Output: {valid: false}, or
        {valid: true, genesis_hash, network_id, validators_hash, block_digest (of the genesis block),
        min_decide_within (A21)}.""",
        _describe_genesis,
        _list_genesis_cases,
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

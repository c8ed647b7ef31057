"""Vectors for the verification of epoch changes and for the base header of an epoch (E5)."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from eth_keys.constants import SECPK1_N

from sequencer_spec.encoding import decode
from sequencer_spec.ethereum import get_address
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.certificates import Draft, list_certificate_rows
from sequencer_spec.generators.samples import fill, get_key, get_seed, to_wire
from sequencer_spec.generators.variants import Constraints, list_tamperings, name_positions, put
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, encode_signers, sign
from sequencer_spec.types.block import FLAG_CLOSING, BlockHeader, Tip, make_base_header
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee, Validator, make_committee
from sequencer_spec.types.epoch_change import EpochChange, L1Certificate
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.l1 import BridgeState, L1Config, compute_l1_checkpoint_digest, sign_l1_digest

BRIDGE = BridgeState(fill(0xE1), 5_000, 3, fill(0xE2))
L1 = L1Config(31_337, b"\xcc" * 20)


def _get_l1_key(name: str) -> bytes:
    return get_seed(f"l1-{name}")


def make_validator(number: int, power: int = 1) -> Validator:
    """Return the validator with this number, whose keys `Network` can sign with."""
    name = f"v{number}"
    return Validator(name, get_key(name), power, number, fill(number), get_address(_get_l1_key(name)))


class Network:
    """Three epochs, of which the last has other members, another order and unequal powers."""

    def __init__(
        self,
        l1: L1Config | None,
        time_ms: int = samples.GENESIS.time_ms,
        powers: Sequence[int] = (1, 1, 1, 1),
        first_epoch: int = 0,
        has_open_staking: bool = False,
    ) -> None:
        validators = [
            replace(validator, l1_address=get_address(_get_l1_key(validator.name)))
            for validator in samples.list_validators(*powers)
        ]
        self.genesis: Genesis = replace(
            samples.GENESIS, time_ms=time_ms, validators=tuple(validators), rollups=samples.GENESIS.rollups[:1], l1=l1
        )
        if has_open_staking:
            self.genesis = replace(self.genesis, allowed_validators=None)
        if first_epoch:
            self.genesis = samples.make_continuation(self.genesis, first_epoch, 10 * first_epoch + 2)
        first = self.genesis.committee.validators
        later = (
            make_validator(4, 3),
            make_validator(5),
            first[len(first) // 2],
            make_validator(6),
            make_validator(7),
        )
        self.committees = {
            epoch: make_committee(self.genesis.hash, epoch, members)
            for epoch, members in enumerate((first, first, later, later), first_epoch)
        }

    def end(
        self, epoch: int = 0, signers: Sequence[int] = (0, 1, 3), keys: Committee | None = None, **changes: Any
    ) -> EpochChange:
        """Return the end of an epoch, signed with the keys of its own committee unless `keys` names another."""
        committee = self.committees[epoch]
        following = self.committees[epoch + 1]
        genesis_hash = self.genesis.hash
        fields = (genesis_hash, epoch, 10 * (epoch + 1), fill(1), self.genesis.time_ms + 1, fill(2), committee.digest)
        roots = (fill(3), fill(4), fill(5), fill(6))
        commitment = replace(Commitment(*fields, *roots, following.digest, fill(7)), **changes)
        certificate = self.certify(commitment, epoch, signers, keys or committee)
        change = EpochChange(commitment, certificate, following.validators)
        return change if self.genesis.l1 is None else self.sign_for_l1(change, signers)

    def certify(
        self, commitment: Commitment, epoch: int, signers: Sequence[int], keys: Committee
    ) -> CommitmentCertificate:
        subject = (commitment.height, commitment.digest)
        message = compute_signing_bytes(self.genesis.hash, epoch, SignatureKind.COMMITMENT, *subject)
        signatures = tuple(sign(get_seed(keys.validators[signer].name), message) for signer in signers)
        return CommitmentCertificate(epoch, *subject, encode_signers(signers), signatures)

    def sign_for_l1(
        self, change: EpochChange, signers: Sequence[int] = (0, 1, 3), l1: L1Config | None = None
    ) -> EpochChange:
        """Return the change with a new L1 certificate."""
        digest = compute_l1_checkpoint_digest(
            l1 or self.genesis.l1 or L1, change.commitment, BRIDGE, change.next_validators
        )
        validators = self.committees[change.commitment.epoch].validators
        signatures = tuple(sign_l1_digest(_get_l1_key(validators[signer].name), digest) for signer in signers)
        return replace(change, l1_certificate=L1Certificate(BRIDGE, encode_signers(signers), signatures))

    def give(self, *changes: EpochChange) -> Json:
        """Return the input of a case."""
        return {"genesis": to_wire(self.genesis), "changes": [to_wire(change) for change in changes]}


@samples.report_validity
def _follow(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    committee = genesis.committee
    for change in given["changes"]:
        committee = decode(from_hex(change), EpochChange).verify(genesis.hash, genesis.l1, committee)
    return {"epoch": committee.epoch, "validators_hash": to_hex(committee.digest), "seed": to_hex(committee.seed)}


def _list_changes() -> list[Case]:
    n = Network(None)
    first = n.end(0)
    second = n.end(1)

    def certificate(**changes: Any) -> Json:
        return n.give(replace(first, certificate=replace(first.certificate, **changes)))

    valid = [
        ("An empty list of changes", "13", n.give()),
        (
            "A change that a new committee signs by its own powers",
            "4 5 6 7 8 13",
            n.give(first, second, n.end(2, (0, 1, 2))),
        ),
    ]
    invalid = [
        ("A skipped epoch", "4", n.give(second)),
        ("A repeated epoch", "4", n.give(first, first)),
        ("A commitment with another validators hash", "4", n.give(n.end(validators_hash=n.committees[1].digest))),
        ("A change with four of five signers but too little power", "6", n.give(first, second, n.end(2, (1, 2, 3, 4)))),
        ("A change that the retired committee signs", "6", n.give(first, second, n.end(2, keys=n.committees[1]))),
        ("A change that the next committee signs", "6", n.give(first, n.end(1, keys=n.committees[2]))),
        (
            "A certificate of another commitment",
            "6",
            n.give(replace(first, commitment=n.end(parent=fill(9)).commitment)),
        ),
        ("A certificate with another epoch", "6", certificate(epoch=1)),
        ("A certificate with another height", "6", certificate(height=11)),
        ("A next committee in another order", "7", n.give(replace(first, next_validators=first.next_validators[::-1]))),
        ("A next validators hash for the wrong epoch", "7", n.give(n.end(next_validators_hash=n.committees[0].digest))),
        ("An L1 certificate in a network without an L1", "8", n.give(n.sign_for_l1(first))),
    ]
    return samples.list_validity_cases(_follow, lambda given: given, valid, invalid)


def _list_l1_changes() -> list[Case]:
    n = Network(L1)
    first = n.end(0)
    original = first.l1_certificate
    assert original is not None
    signature, *others = original.signatures
    malleated = (
        signature[:32] + (SECPK1_N - int.from_bytes(signature[32:64])).to_bytes(32) + bytes([55 - signature[64]])
    )

    def l1(**changes: Any) -> Json:
        return n.give(replace(first, l1_certificate=replace(original, **changes)))

    continuation = Network(L1, first_epoch=5)
    valid = [
        (
            "The first checkpoints of a continuation",
            "9 U3",
            continuation.give(continuation.end(5), continuation.end(6)),
        ),
        ("A sequence of changes with L1 certificates", "8 9", n.give(first, n.end(1), n.end(2, (0, 2, 4)))),
        ("An L1 certificate of another quorum than the commitment's", "9", n.give(n.sign_for_l1(first, (1, 2, 3)))),
    ]
    invalid = [
        ("A change without its L1 certificate", "8", n.give(replace(first, l1_certificate=None))),
        ("An L1 signature with a high s", "9", l1(signatures=(malleated, *others))),
        (
            "An L1 signature with v below 27",
            "9",
            l1(signatures=(signature[:64] + bytes([signature[64] - 27]), *others)),
        ),
        ("An L1 signature with r and s of zero", "9", l1(signatures=(bytes(64) + b"\x1b", *others))),
    ]
    return samples.list_validity_cases(_follow, lambda given: given, valid, invalid)


def _sign_commitment(draft: Draft) -> Json:
    n = Network(None, powers=draft.powers)
    change = n.end(0, ())
    subject = (change.commitment.height, change.commitment.digest)
    signatures = draft.sign(n.genesis.hash, 0, SignatureKind.COMMITMENT, *subject)
    return n.give(replace(change, certificate=CommitmentCertificate(0, *subject, draft.bitmap, signatures)))


def _sign_checkpoint(draft: Draft) -> Json:
    """The contract takes the place of the kind in what the signatures cover."""
    n = Network(L1, powers=draft.powers)
    change = n.end(0, range(len(draft.powers)))
    l1 = {
        "network": replace(L1, chain_id=1),
        "kind": replace(L1, contract=bytes(20)),
    }.get(draft.other, L1)
    commitment = {
        "epoch": replace(change.commitment, epoch=1),
        "number": replace(change.commitment, height=11),
        "digest": replace(change.commitment, parent=fill(9)),
    }.get(draft.other, change.commitment)
    digest = compute_l1_checkpoint_digest(l1, commitment, BRIDGE, change.next_validators)
    signatures = tuple(sign_l1_digest(_get_l1_key(f"v{key}"), digest) for key in draft.signing_keys)
    return n.give(replace(change, l1_certificate=L1Certificate(BRIDGE, draft.bitmap, signatures)))


def _list_derived_changes() -> list[Case]:
    n = Network(L1)
    single = Network(None, powers=(1,))
    valid, invalid = list_certificate_rows("A change with a certificate", "6", "6", _sign_commitment)
    signed, unsigned = list_certificate_rows("A change with an L1 certificate", "9", "9", _sign_checkpoint)
    valid = valid + signed
    invalid = invalid + unsigned
    changes = tuple(map(n.end, range(3)))

    for epoch, position in name_positions(3).items():
        good = changes[epoch]
        for text, rule, change in (
            ("belongs to another network", "4", n.end(epoch, genesis_hash=fill(9))),
            ("does not close its epoch", "5", n.end(epoch, claims_root=ZERO_DIGEST)),
            ("lacks a quorum", "6", n.sign_for_l1(n.end(epoch, (0, 1)))),
            ("names other next validators", "7", n.end(epoch, next_validators_hash=fill(9))),
            ("lacks a quorum for the L1", "9", n.sign_for_l1(good, (0, 1))),
        ):
            invalid.append((f"A history whose {position} change {text}", rule, n.give(*put(changes, [epoch], change))))
    tampered = list_tamperings("A change", "E5", changes[0], "EpochChange.commitment", "EpochChange.certificate")
    invalid += [(subject, rules, n.give(change)) for subject, rules, change in tampered]

    def elect(*validators: Validator) -> Json:
        """Return a history that properly elects these validators for epoch 2, the first after the genesis's."""
        following = make_committee(single.genesis.hash, 2, validators)
        change = single.end(1, (0,), next_validators_hash=following.digest)
        return single.give(single.end(0, (0,)), replace(change, next_validators=validators))

    members = tuple(map(make_validator, range(3)))
    constraints = Constraints()
    constraints.add("A next validator", "objects#validator", members[0])
    valid += [(subject, rules, elect(members)) for subject, rules, members in constraints.valid]
    invalid += [(subject, rules, elect(members)) for subject, rules, members in constraints.invalid]
    invalid.append(("An empty next committee", "objects#validator", elect()))
    for i, position in name_positions(3).items():
        powerless = put(members, [i], replace(members[i], power=0))
        invalid.append(
            (f"A next committee whose {position} member has no power", "objects#validator", elect(*powerless))
        )
    return samples.list_validity_cases(_follow, lambda given: given, valid, invalid)


def _make_base(given: Json) -> Json:
    base = make_base_header(decode(from_hex(given["closing"]), BlockHeader), given["lanes"])
    return {"header": to_wire(base), "digest": to_hex(base.digest)}


def _list_bases() -> list[Case]:
    cut = tuple(Tip(position, fill(position)) for position in range(1, 5))
    closing = to_wire(BlockHeader(2, 57, 140, 55, fill(0x11), 1_700_000_000_000, FLAG_CLOSING, cut))
    return [
        Case(f"A committee of {lanes} starts with as many empty lanes", "E5.12", {"closing": closing, "lanes": lanes})
        for lanes in (1, 4, 5)
    ]


HANDLERS = [
    Handler(
        "epoch_change",
        """Verify epoch changes in order (E5). The first must be the end of epoch 0, and the second that of epoch 1.
        Input: {genesis, changes}, each encoded. Output: {valid: false} if any change is invalid, or else
        {valid: true, epoch (a JSON number), validators_hash, seed} of the committee that follows the last one.""",
        _follow,
        lambda: samples.expand_rules("E5", [*_list_changes(), *_list_l1_changes(), *_list_derived_changes()]),
    ),
    Handler(
        "base_header",
        """Return {header (encoded), digest} of the base header that follows the encoded BlockHeader `closing`, for a
        committee with `lanes` validators (E5).""",
        _make_base,
        _list_bases,
    ),
]

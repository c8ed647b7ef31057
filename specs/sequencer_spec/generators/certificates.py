"""The faults that every kind of certificate can have, as drafts from which each generator builds its own kind."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from sequencer_spec.generators.examples import Example, Examples
from sequencer_spec.generators.samples import EXTERNAL, GENESIS, fill, get_seed, list_executors, list_validators
from sequencer_spec.generators.variants import name_positions, put
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, encode_signers, sign
from sequencer_spec.types.attestation import ExecutorCertificate, HeartbeatAttestation
from sequencer_spec.types.genesis import Genesis

OUTSIDER = 20
"""The index of a key that no committee has."""


@dataclass(frozen=True)
class Draft:
    """A certificate of any kind, before it has a subject."""

    signers: tuple[int, ...] = (0, 1, 3)
    """The members that it lists."""
    powers: tuple[int, ...] = (1, 1, 1, 1)
    keys: tuple[int, ...] | None = None
    """The members that have signed, in the order of the signatures, if these are not the signers."""
    padding: bytes = b""
    other: str = ""
    """The part of the signed message that is not the certificate's: network, epoch, kind, number or digest."""

    @property
    def bitmap(self) -> bytes:
        return encode_signers(self.signers) + self.padding

    @property
    def signing_keys(self) -> tuple[int, ...]:
        return self.signers if self.keys is None else self.keys

    def set_committee(self, genesis: Genesis) -> Genesis:
        """Return the genesis with validators that have the draft's powers."""
        return replace(genesis, validators=list_validators(*self.powers))

    def sign(
        self,
        genesis_hash: bytes,
        epoch: int,
        kind: int,
        number: int,
        digest: bytes,
        get_name: Callable[[int], str] = "v{}".format,
    ) -> tuple[bytes, ...]:
        """Return the protocol signatures of the members that `get_name` names."""
        own = {"network": genesis_hash, "epoch": epoch, "kind": kind, "number": number, "digest": digest}
        other = {
            "network": fill(0xEE),
            "epoch": epoch ^ 1,
            "kind": kind - 1,
            "number": number + 1,
            "digest": fill(0xEE),
        }
        parts: list[Any] = [(other if part == self.other else own)[part] for part in own]
        return tuple(sign(get_seed(get_name(key)), compute_signing_bytes(*parts)) for key in self.signing_keys)


def certify_as_executors(draft: Draft) -> tuple[Genesis, ExecutorCertificate]:
    """Return a network whose external rollup has the draft's members, and their certificate of a heartbeat."""
    rollup = replace(GENESIS.get_rollup(EXTERNAL), executors=list_executors("x", len(draft.powers)))
    genesis = replace(GENESIS, validators=list_validators(1), rollups=(rollup,))
    heartbeat = HeartbeatAttestation(EXTERNAL, 9)
    subject = (genesis.hash, 0, SignatureKind.EXECUTOR, heartbeat.height, heartbeat.digest)
    signatures = draft.sign(*subject, lambda index: "x" + chr(ord("a") + index))
    return genesis, ExecutorCertificate(heartbeat, draft.signers, signatures)


def list_certificate_rows(
    subject: str,
    quorum_rules: str,
    signature_rules: str,
    build: Callable[[Draft], Any],
    *,
    of_executors: bool = False,
    has_bitmap: bool = True,
) -> tuple[list[Example], list[Example]]:
    """Return the valid and the invalid examples of one kind of certificate, which `build` makes from a draft.

    Executors have a threshold (A9) in place of a quorum (G1).
    """
    examples = Examples(rules=quorum_rules)
    _add_signer_sets(examples, subject, of_executors=of_executors)
    _add_false_signatures(examples, subject, signature_rules)
    if has_bitmap:
        examples.reject(
            f"{subject} whose bitmap ends with a zero byte", Draft(padding=b"\0"), rules="encoding#signer-bitmaps.1"
        )
        examples.reject(
            f"{subject} with signatures in descending order", Draft(keys=(3, 1, 0)), rules="encoding#signer-bitmaps.2"
        )
    else:
        examples.reject(f"{subject} with signers in descending order", Draft(signers=(3, 1, 0)))
        examples.reject(f"{subject} that lists a signer twice", Draft(signers=(0, 1, 1)))
        examples.reject(f"{subject} that lists a signer twice beside a quorum", Draft(signers=(0, 1, 3, 3)))
    built = Examples()
    built.extend(examples.valid, examples.invalid, convert=build)
    return built.valid, built.invalid


def _add_signer_sets(examples: Examples, subject: str, *, of_executors: bool) -> None:
    """Add drafts with enough signers, with too few, and with one who is no member."""
    examples.accept(f"{subject} by three of four members", Draft())
    examples.accept(f"{subject} by all members", Draft(signers=(0, 1, 2, 3)))
    examples.accept(f"{subject} by the only member", Draft(signers=(0,), powers=(1,)))
    examples.accept(
        f"{subject} by seven of ten members, beyond the first eight",
        Draft(signers=tuple(range(3, 10)), powers=(1,) * 10),
    )
    examples.reject(f"{subject} without signers", Draft(signers=()))
    examples.reject(f"{subject} with a signer beyond the last member", Draft(signers=(0, 1, 2, 4)))
    examples.reject(
        f"{subject} with a signer beyond the last member who has no signature",
        Draft(signers=(0, 1, 2, 4), keys=(0, 1, 2)),
    )
    if of_executors:
        examples.accept(f"{subject} by two of four members", Draft(signers=(1, 2)))
        examples.accept(f"{subject} by three of five members", Draft(powers=(1,) * 5))
        examples.reject(f"{subject} by one of four members", Draft(signers=(1,)))
        examples.reject(f"{subject} by two of five members", Draft(signers=(0, 4), powers=(1,) * 5))
    else:
        examples.accept(f"{subject} by four of five members", Draft(signers=(0, 1, 2, 4), powers=(1,) * 5))
        examples.accept(f"{subject} by one member with 7 of 10 power", Draft(signers=(1,), powers=(1, 7, 1, 1)))
        examples.reject(f"{subject} by two of four members", Draft(signers=(0, 1)))
        examples.reject(f"{subject} by 2F + 1 of five members", Draft(signers=(0, 1, 2), powers=(1,) * 5))
        examples.reject(f"{subject} by exactly two thirds of the power", Draft(signers=(0, 1, 2), powers=(2, 1, 1, 2)))
        examples.reject(f"{subject} by three members with 3 of 10 power", Draft(signers=(0, 2, 3), powers=(1, 7, 1, 1)))


def _add_false_signatures(examples: Examples, subject: str, rules: str) -> None:
    """Add drafts that list enough signers, but do not have exactly their signatures."""
    everyone = (0, 1, 2, 3)
    examples.reject(
        f"{subject} with more signatures than signers", Draft(signers=(0, 1, 2), keys=everyone), rules=rules
    )
    examples.reject(
        f"{subject} with fewer signatures than signers", Draft(signers=everyone, keys=(0, 1, 2)), rules=rules
    )
    examples.reject(f"{subject} with one member's signature for every signer", Draft(keys=(0, 0, 0)), rules=rules)
    for index, position in name_positions(4).items():
        # The other three signatures would suffice.
        draft = Draft(signers=everyone, keys=put(everyone, [index], OUTSIDER))
        examples.reject(f"{subject} whose {position} of four signatures is false", draft, rules=rules)
    for part in ("network", "epoch", "kind", "number", "digest"):
        examples.reject(f"{subject} whose signatures cover another {part}", Draft(other=part), rules=rules)

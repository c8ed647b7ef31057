"""The faults that every kind of certificate can have, as drafts from which each generator builds its own kind."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from sequencer_spec.generators.samples import EXTERNAL, GENESIS, fill, get_seed, list_executors, list_validators
from sequencer_spec.generators.variants import Rows, name_positions, put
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
) -> tuple[Rows, Rows]:
    """Return the valid and the invalid rows of one kind. Executors have a threshold (A9) in place of a quorum (G1)."""
    everyone = (0, 1, 2, 3)
    bitmaps = "objects#signer-bitmaps"
    valid = {
        "by three of four members": Draft(),
        "by all members": Draft(everyone),
        "by the only member": Draft((0,), (1,)),
        "by seven of ten members, beyond the first eight": Draft(tuple(range(3, 10)), (1,) * 10),
    }
    too_few = {
        "without signers": Draft(()),
        "with a signer beyond the last member": Draft((0, 1, 2, 4)),
        "with a signer beyond the last member who has no signature": Draft((0, 1, 2, 4), keys=(0, 1, 2)),
    }
    if of_executors:
        valid |= {"by two of four members": Draft((1, 2)), "by three of five members": Draft(powers=(1,) * 5)}
        too_few |= {"by one of four members": Draft((1,)), "by two of five members": Draft((0, 4), (1,) * 5)}
    else:
        valid |= {
            "by four of five members": Draft((0, 1, 2, 4), (1,) * 5),
            "by one member with 7 of 10 power": Draft((1,), (1, 7, 1, 1)),
        }
        too_few |= {
            "by two of four members": Draft((0, 1)),
            "by 2F + 1 of five members": Draft((0, 1, 2), (1,) * 5),
            "by exactly two thirds of the power": Draft((0, 1, 2), (2, 1, 1, 2)),
            "by three members with 3 of 10 power": Draft((0, 2, 3), (1, 7, 1, 1)),
        }
    false = {
        "with more signatures than signers": Draft((0, 1, 2), keys=everyone),
        "with fewer signatures than signers": Draft(everyone, keys=(0, 1, 2)),
        "with one member's signature for every signer": Draft(keys=(0, 0, 0)),
        # The other three signatures would suffice.
        **{
            f"whose {position} of four signatures is false": Draft(everyone, keys=put(everyone, [i], OUTSIDER))
            for i, position in name_positions(4).items()
        },
        **{
            f"whose signatures cover another {part}": Draft(other=part)
            for part in ("network", "epoch", "kind", "number", "digest")
        },
    }
    invalid = [(text, quorum_rules, draft) for text, draft in too_few.items()]
    invalid += [(text, signature_rules, draft) for text, draft in false.items()]
    if has_bitmap:
        invalid.append(("whose bitmap ends with a zero byte", f"{bitmaps}.1", Draft(padding=b"\0")))
        invalid.append(("with signatures in descending order", f"{bitmaps}.2", Draft(keys=(3, 1, 0))))
    else:
        invalid.append(("with signers in descending order", quorum_rules, Draft((3, 1, 0))))
        invalid.append(("that lists a signer twice", quorum_rules, Draft((0, 1, 1))))
        invalid.append(("that lists a signer twice beside a quorum", quorum_rules, Draft((0, 1, 3, 3))))
    return (
        [(f"{subject} {text}", quorum_rules, build(draft)) for text, draft in valid.items()],
        [(f"{subject} {text}", rules, build(draft)) for text, rules, draft in invalid],
    )

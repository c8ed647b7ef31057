"""Write a case call by call. Each call states why it is rejected, if it is, so a case cannot miss its point."""

from collections.abc import Sequence
from dataclasses import astuple, replace
from typing import Any

import rlp
from eth_hash.auto import keccak

from sequencer_spec.claims import Claim, ClaimProof, compute_sum_root
from sequencer_spec.ethereum import get_address
from sequencer_spec.generators.case import Case, Json, to_hex
from sequencer_spec.generators.samples import fill, get_seed
from sequencer_spec.generators.settlement_contract.calls import L1, encode_call
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.settlement_contract import (
    BASE_PRICE_WEI,
    GWEI,
    Checkpoint,
    Contract,
    hash_approval,
    hash_checkpoint,
    sum_deposits,
)
from sequencer_spec.types.inbox import extend_hash
from sequencer_spec.types.l1 import sign_l1_digest

ALICE, BOB, RELAYER, DEPLOYER = (bytes([byte]) * 20 for byte in (0xA1, 0xB0, 0xC1, 0xD0))
FREEZE_DELAY = 1_000


class Committee:
    """Validators whose keys derive from a name."""

    def __init__(self, name: str, powers: Sequence[int] = (1, 1, 1, 1)) -> None:
        self.keys = [get_seed(f"l1-{name}{index}") for index in range(len(powers))]
        self.members = [get_address(key) + power.to_bytes(12) for key, power in zip(self.keys, powers, strict=True)]
        self.hash = keccak(b"".join(self.members))

    def sign(self, digest: bytes, signers: Sequence[int], keys: Sequence[int] | None = None) -> tuple[Any, ...]:
        """Return the members, the bitmap of `signers`, and the signatures of `keys`, by default the same members."""
        signatures = (sign_l1_digest(self.keys[signer], digest) for signer in (signers if keys is None else keys))
        return self.members, sum(1 << signer for signer in signers), b"".join(signatures)


class Scenario:
    """One case. The option `refused` of a call is the model's reason for rejecting it."""

    def __init__(self, name: str, *, rules: str, powers: Sequence[int] = (1, 1, 1, 1)) -> None:
        self._name = name
        self._rules = rules
        self.committee = Committee("v", powers)
        self.time = 1_700_000_000
        self.is_negative = False
        self.input: Json = {
            "chain_id": 31_337,
            "deployer": to_hex(DEPLOYER),
            "contract": to_hex(keccak(rlp.encode([DEPLOYER, 0]))[12:]),
            "committee_hash": to_hex(self.committee.hash),
            "freeze_delay": FREEZE_DELAY,
            "accounts": [*map(to_hex, (ALICE, BOB, RELAYER))],
            "calls": [],
        }
        self._l1 = L1(self.input)
        self.contract: Contract = self._l1.contract

    def to_case(self) -> Case:
        """Return the case that consists of the calls so far."""
        return Case(self._name, self._rules, self.input, self.is_negative)

    def call(
        self,
        name: str,
        *arguments: Any,
        sender: bytes = RELAYER,
        wei: int = 0,
        refused: str = "",
        count: int = 1,
        reenters: bytes = b"",
    ) -> None:
        """Add a call. The account `reenters` repeats it when it is paid."""
        data = encode_call(name, *arguments)
        call: Json = {"text": f"{name}: {refused or 'accepted'}", "from": to_hex(sender), "value": str(wei)}
        call |= {"time": self.time, "data": to_hex(data)}
        if count > 1:
            call["count"] = count
        if reenters:
            call["callback"] = {"address": to_hex(reenters), "data": to_hex(data), "code": to_hex(_assemble(data))}
        self.input["calls"].append(call)
        self._l1.run(call)
        assert self._l1.rejection == refused, f"{call['text']}, but the model says {self._l1.rejection!r}"
        self.is_negative |= bool(refused)

    def wait(self, seconds: int) -> None:
        """Let time pass before the next call."""
        self.time += seconds

    def deposit(self, gwei: int, **options: Any) -> None:
        """Deposit from Alice, by default with exactly the amount and the lowest fee as the value."""
        options = {"sender": ALICE, "wei": gwei * GWEI + BASE_PRICE_WEI, **options}
        self.call("deposit", 1, fill(0x11), gwei, **options)

    def force(self, size: int = 1, **options: Any) -> None:
        """Force an item from Alice, by default with a value of one ether."""
        options = {"sender": ALICE, "wei": 10**18, **options}
        self.call("force", b"\x07" * size, **options)

    def make_checkpoint(self, claims: Sequence[Claim] = (), count: int | None = None, **changes: Any) -> Checkpoint:
        """Return the next checkpoint, which covers `count` entries or all of them."""
        contract = self.contract
        covered = self.contract.entries[:count]
        checkpoint = Checkpoint(
            epoch=contract.epochs,
            height=contract.height + 10,
            commitment=fill(1),
            ether_root=compute_sum_root(claims).digest,
            ether_total=sum_deposits(covered),
            inbox_count=len(covered),
            inbox_hash=extend_hash(ZERO_DIGEST, covered),
            next_committee_hash=self.committee.hash,
        )
        return checkpoint._replace(**changes)

    def post(
        self,
        checkpoint: Checkpoint | None = None,
        signers: Sequence[int] = (0, 1, 3),
        keys: Sequence[int] | None = None,
        committee: Committee | None = None,
        digest: bytes = b"",
        refused: str = "",
    ) -> None:
        """Post a checkpoint. The signatures are on `digest` if that is given."""
        checkpoint = checkpoint or self.make_checkpoint()
        quorum = (committee or self.committee).sign(digest or hash_checkpoint(self.contract, checkpoint), signers, keys)
        self.call("postCheckpoint", checkpoint, *quorum, refused=refused)

    def anchor(self, claims: Sequence[Claim] = (), refused: str = "", **changes: Any) -> None:
        """Post the result of `make_checkpoint`."""
        self.post(self.make_checkpoint(claims, **changes), refused=refused)

    def fund(self, claims: Sequence[Claim]) -> None:
        """Deposit the total of the claims, and anchor them. This adds the inbox entries 0 and 1."""
        self.deposit(gwei=sum(claim.amount for claim in claims))
        self.anchor(claims)

    def claim(self, name: str, claims: Sequence[Claim], *, index: int, refused: str = "", **changes: Any) -> None:
        """Call `withdraw` or `exit` with the path of one of the claims, to which `changes` apply."""
        proof = ClaimProof.build(claims, index)
        self.call(name, astuple(replace(proof.claim, **changes)), proof.path, refused=refused)

    def freeze(self) -> None:
        """Wait for the freeze delay, and freeze the contract."""
        self.wait(FREEZE_DELAY)
        self.call("freeze")

    def refund(self, index: int, **options: Any) -> None:
        """Ask for the refund of the inbox entry with this index."""
        self.call("refund", index, self.contract.entries[index], **options)

    def hand_over(
        self,
        successor: Committee,
        signers: Sequence[int] = (0, 1, 3),
        committee: Committee | None = None,
        digest: bytes = b"",
        refused: str = "",
    ) -> None:
        """Hand the contract to the network `fill(9)`. The approvals are on `digest` if that is given."""
        digest = digest or hash_approval(self.contract, fill(9), successor.hash)
        quorum = (committee or self.committee).sign(digest, signers)
        self.call("handOver", fill(9), successor.hash, *quorum, refused=refused)


def _assemble(data: bytes) -> bytes:
    """Return EVM code that calls its caller with the data, but only once per transaction."""
    size = f"{len(data):04x}"
    stop_if_flagged = "5f 5c 601a 57"
    set_flag = "6001 5f 5d"
    load_data = f"61{size} 601c 5f 39"
    return bytes.fromhex(f"{stop_if_flagged} {set_flag} {load_data} 5f 5f 61{size} 5f 5f 33 5a f1 5b 00") + data

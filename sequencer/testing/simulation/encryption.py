"""Simulated clients that encrypt their bundles, some of them wrongly, and replay what has been decrypted (H4, H5, H11).

The ciphertexts are real. The clients record what each one contains, which gives the checkers an expectation that does
not depend on the product's decryption.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256

from sequencer.protocol.codec import encode
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto import pvss
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.bundle import Bundle, BundleHeader, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import compute_label, make_encrypted_bundle
from sequencer.protocol.primitives import Digest, Height
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER, Workload

ENCRYPTED_SHARE = 0.45
"""The fraction of the workload's well-formed bundles that are encrypted."""
DEFECTIVE_SHARE = 0.3
"""The fraction of those that have one of the `DEFECTS`."""
DEFECTS = (
    "other_recipients",
    "flipped_bit",
    "truncated",
    "copied",
    "wrong_key",
    "bad_padding",
    "garbage",
    "forged_signature",
    "expired",
    "replayed",
    "replayed",
)
"""The ways in which a client spoils an encrypted bundle.

A replayed plaintext is listed twice, because it is possible only once another has been decrypted.
"""
RACE_INTERVAL_US = 6 * SECOND
"""The longest time between two races or replays."""
POOR_BALANCE = 20_000
"""The fee balance of an account that can pay for one encrypted bundle of a small committee, but not for two."""


def make_decryption_key(node: int) -> bytes:
    """Return the secp256k1 key with which a node starts."""
    return sha256(f"decryption key {node}".encode()).digest()


@dataclass(frozen=True, slots=True)
class EncryptedSubmission:
    """An encrypted bundle and what its sender knows about it."""

    bundle: Bundle
    secret: bytes = b""
    """Bytes of the plaintext that occur nowhere else, if it has any."""
    plaintext: bytes | None = None
    """The item that must run if the bundle is admitted by one of its recipients."""
    reason: str = ""
    """Why the bundle must abort in that case if it has no such item. A prefix of the reason suffices."""
    has_valid_proof: bool = True


class EncryptingClients(Observer):
    """Encrypts a part of the workload for the current and the next committee."""

    def __init__(self, scheduler: Scheduler, rng: random.Random, workload: Workload, poor: Signer) -> None:
        """Create the clients that encrypt.

        `poor` holds the key of the account that has `POOR_BALANCE`.
        """
        self.submissions: dict[Digest, EncryptedSubmission] = {}
        """The submissions by the id of their encrypted bundle."""
        self.secrets: dict[Digest, bytes] = {}
        """The `secret` of each submission. `SecrecyChecker` removes those that a finalized block has admitted."""
        self.payer = workload.accounts[0]
        """The account that pays for encrypted Ethereum transactions."""
        self._scheduler = scheduler
        self._rng = rng
        self._workload = workload
        self._poor = poor
        self._height: Height = 0
        self._timestamp = 0
        self._recipients = [_get_recipients(workload.genesis.committee)]
        self._sent_as: dict[Digest, SignedBundle] = {}
        """The form in which each bundle of the workload was sent. A duplicate must not give a plaintext away."""
        self._revealed: list[bytes] = []

    def start(self, nodes: Sequence[SimulatedNode], register: Callable[[Bundle], None], stop_us: int) -> None:
        """Schedule the submissions that are never resent. `register` makes a bundle known to the checkers."""
        self._nodes = nodes
        self._register = register
        time_us = 0
        while (time_us := time_us + self._rng.randint(1, RACE_INTERVAL_US)) < stop_us:
            self._scheduler.call_at(time_us, self._rng.choice((self._race, self._replay)))
        self._scheduler.call_at(self._rng.randint(1, stop_us), self._overspend)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if block.header.height <= self._height:
            return
        self._height = block.header.height
        self._timestamp = block.header.time_ms // 1_000
        self._revealed += block.plaintexts
        if block.header.is_closing and node.replica is not None:
            committees = node.replica.engine.state.committees
            self._recipients = [_get_recipients(committees.get_committee(block.header.epoch + n)) for n in (1, 2)]

    def maybe_encrypt(self, signed: SignedBundle) -> SignedBundle:
        """Return the item to send for a bundle. An encrypted one has the same sequence number and validity window."""
        if signed.id not in self._sent_as:
            sent = signed
            if self._rng.random() < ENCRYPTED_SHARE:
                defect = self._rng.choice(DEFECTS) if self._rng.random() < DEFECTIVE_SHARE else ""
                sent = self._workload.sign_bundle(self._encrypt(signed, defect))
            self._sent_as[signed.id] = sent
        return self._sent_as[signed.id]

    def encrypt_transactions(self, item: bytes, header: Bundle | BundleHeader, gas: int) -> SignedBundle:
        """Return a correct encrypted bundle for an item that declares gas."""
        bundle = make_encrypted_bundle(item, header, self._recipients, self._rng.randbytes(32), gas)
        self.submissions[bundle.id] = EncryptedSubmission(bundle, item, item)
        self.secrets[bundle.id] = item
        return self._workload.sign_bundle(bundle)

    def _encrypt(self, signed: SignedBundle, defect: str = "") -> Bundle:
        submission = self._make_submission(signed, defect)
        self.submissions[submission.bundle.id] = submission
        if submission.secret:
            self.secrets[submission.bundle.id] = submission.secret
        return submission.bundle

    def _make_submission(self, signed: SignedBundle, defect: str) -> EncryptedSubmission:
        rng = self._rng
        bundle = signed.bundle
        item = signed.item_bytes
        secret = encode(bundle)
        reason = ""
        recipients = rng.choice((self._recipients, self._recipients, self._recipients[::-1], self._recipients[:1]))
        if defect == "other_recipients":
            recipients = [replace(recipients[0], threshold=recipients[0].threshold - 1)]
        elif defect == "garbage":
            item = secret = rng.randbytes(rng.randint(32, 600))
            reason = "BAD_PLAINTEXT:"
        elif defect == "forged_signature":
            item = SignedBundle(bundle, (rng.randbytes(64),) * len(signed.signatures)).item_bytes
            reason = "BAD_PLAINTEXT:BAD_SIGNATURE"
        elif defect == "replayed" and self._revealed:
            item = rng.choice(self._revealed)
            secret = b""
            reason = "BAD_PLAINTEXT:BAD_BINDING"
        elif defect == "expired":
            expired = self._workload.sign_bundle(replace(bundle, valid_from=0, valid_until=0))
            item = expired.item_bytes
            secret = encode(expired.bundle)
        if bundle.is_system:
            reason = "BAD_PLAINTEXT:"
            secret = secret if defect == "garbage" else b""  # The workload draws from only a few payments.
        encrypted = make_encrypted_bundle(item, bundle, recipients, rng.randbytes(32))
        if defect not in ("flipped_bit", "truncated", "copied", "wrong_key", "bad_padding"):
            return EncryptedSubmission(encrypted, secret, None if reason else item, reason)
        entries = self._damage(encrypted, defect, list(dict.fromkeys(recipients)))
        damaged = replace(encrypted, legs=(replace(encrypted.legs[0], entries=entries),))
        return EncryptedSubmission(damaged, secret, None, "BAD_CIPHERTEXT", defect in ("wrong_key", "bad_padding"))

    def _damage(self, encrypted: Bundle, defect: str, recipients: Sequence[pvss.Recipients]) -> tuple[bytes, ...]:
        """Return ciphertexts that cannot be decrypted."""
        rng = self._rng
        label = compute_label(encrypted, 0)
        entries = encrypted.legs[0].entries
        if defect == "bad_padding":
            return tuple(
                pvss.encrypt(bytes(512), label, recipient_set, rng.randbytes(32)) for recipient_set in recipients
            )
        if defect == "wrong_key":
            return tuple(self._deal_random(label, recipient_set) for recipient_set in recipients)
        if defect == "copied":  # This would reveal another client's bundle if the label did not bind the ciphertext.
            for victim in reversed(self.submissions.values()):
                if victim.has_valid_proof and compute_label(victim.bundle, 0) != label:
                    return victim.bundle.legs[0].entries
        offset = rng.randrange(32, min(map(len, entries)))  # The first 32 bytes name the recipients.
        if defect == "truncated":
            return tuple(entry[:offset] for entry in entries)
        return tuple(entry[:offset] + bytes((entry[offset] ^ 1,)) + entry[offset + 1 :] for entry in entries)

    def _deal_random(self, label: bytes, recipients: pvss.Recipients) -> bytes:
        polynomial, mask = ([self._rng.getrandbits(255) for _ in range(recipients.threshold)] for _ in range(2))
        return pvss.deal(polynomial, mask, self._rng.randbytes(528), label, recipients)

    # Mempools refuse what cannot be admitted, so only a race or a Byzantine lane gets such a bundle into the log.

    def _race(self) -> None:
        """Send two bundles with one sequence number to different nodes. Both expire within a few blocks."""
        first = self._workload.make_bundle(self._height)
        for number, node in enumerate(self._rng.sample(self._nodes, 2)):
            bundle = replace(first, valid_until=self._timestamp + self._rng.choice((1, 3)) + number)
            encrypted = self._workload.sign_bundle(self._encrypt(self._workload.sign_bundle(bundle)))
            self._register(bundle)
            self._register(encrypted.bundle)
            self._submit(node, encrypted.item_bytes)

    def _overspend(self) -> None:
        """Send each node three bundles of the poor account on a nonce key of its own: too early, expired and timely."""
        genesis = self._workload.genesis
        payer = self._poor.public_key
        leg = Leg(genesis.rollups[0].id, payer, (), (Operation("set", ("kv/poor", 1)),), None)
        for nonce_key, node in enumerate(self._nodes):
            for window in ((FOREVER, FOREVER), (0, 0), (0, FOREVER)):
                bundle = Bundle(genesis.network_id, payer, nonce_key, 0, *window, deps=(), legs=(leg,))
                self._submit(node, self._sign_as_poor(self._encrypt(self._sign_as_poor(bundle))).item_bytes)

    def _sign_as_poor(self, bundle: Bundle) -> SignedBundle:
        return SignedBundle(bundle, (self._poor.sign(bundle.signing_bytes),))

    def _replay(self) -> None:
        """Send the newest plaintext as an ordinary bundle. A node that lags accepts it."""
        if self._revealed:
            for node in self._nodes:
                self._submit(node, self._revealed[-1])

    def _submit(self, node: SimulatedNode, item: bytes) -> None:
        node.submit(self._scheduler.now_us, (item,))


def _get_recipients(committee: Committee) -> pvss.Recipients:
    allocation = allocate_shares(committee)
    assert allocation is not None
    return allocation.recipients

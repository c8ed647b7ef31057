"""The first phase of a block, which admits and decrypts its encrypted bundles (encryption.md, H6-H9)."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from itertools import product

from sequencer_spec import pvss
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.execution.admission import check_payer, compute_admission_fee
from sequencer_spec.execution.charges import lacks_gas, list_counted_uses
from sequencer_spec.execution.layout import split_into_chunks
from sequencer_spec.execution.meters import count_use
from sequencer_spec.execution.quotas import SYSTEM
from sequencer_spec.execution.state import ChainState
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.encryption import (
    ShareAllocation,
    ValidatorShares,
    allocate_shares,
    compute_label,
    unpad,
)
from sequencer_spec.types.item import CheckedItem, SignedBundle
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason, Rejection, Status

MAX_ENCRYPTED_PER_BLOCK = 64
MAX_SHARES_PER_BLOCK = 256


def is_encrypted(checked: CheckedItem) -> bool:
    """Return whether the item is an encrypted bundle that has passed its stateless checks (H4)."""
    return isinstance(checked, SignedBundle) and checked.bundle.is_encrypted


def get_capacity(allocation: ShareAllocation | None) -> int:
    """Return the number of encrypted bundles that a block admits (H6)."""
    shares = len(allocation.holders) if allocation else 1
    return min(max(MAX_SHARES_PER_BLOCK // shares, 1), MAX_ENCRYPTED_PER_BLOCK)


@dataclass
class EncryptedBundle:
    """An encrypted bundle, and its result as far as that is known (H9)."""

    bundle: Bundle
    status: Status
    reason: FailureReason
    fee: int = 0
    ciphertext: pvss.Ciphertext | None = None
    """Set if the bundle is admitted and its ciphertext is valid."""

    def record_plaintext(self, rejection: FailureReason) -> None:
        """Commit the encrypted bundle if its plaintext was admitted, and abort it otherwise (H9)."""
        if rejection:
            self.status = Status.ABORT
            self.reason = f"BAD_PLAINTEXT:{rejection}"
        else:
            self.status = Status.COMMIT
            self.reason = NO_FAILURE


class Decryption:
    """The encrypted bundles of one block, from their admission to their decryption (H6-H8)."""

    def __init__(self, items: Iterable[CheckedItem], committee: Committee) -> None:
        """Collect the encrypted bundles among a block's items, none of which is admitted yet (H6)."""
        bundles = [item.bundle for item in items if isinstance(item, SignedBundle) and item.bundle.is_encrypted]
        self.bundles = [EncryptedBundle(bundle, Status.INADMISSIBLE, reason="") for bundle in bundles]
        self.allocation = allocate_shares(committee) if bundles else None

    @property
    def ciphertexts(self) -> list[pvss.Ciphertext]:
        """The ciphertexts for which validators release shares (H7)."""
        return [encrypted.ciphertext for encrypted in self.bundles if encrypted.ciphertext]

    def admit(self, state: ChainState) -> None:
        """Admit and charge the encrypted bundles in order, up to the block's capacity (H6)."""
        capacity = get_capacity(self.allocation)
        admitted = 0
        for encrypted in self.bundles:
            rejection = check_payer(state, encrypted.bundle)
            if rejection:
                encrypted.reason = rejection
            elif admitted == capacity:
                encrypted.reason = "DECRYPTION_FULL"
            elif lacks_gas(state, encrypted.bundle):
                encrypted.reason = "GAS_FULL"
            else:
                admitted += 1
                self._charge(state, encrypted, capacity)
                self._verify(encrypted)

    def _charge(self, state: ChainState, encrypted: EncryptedBundle, capacity: int) -> None:
        """Take the fee and the sequence number of an admitted encrypted bundle, and count its uses (H6, A54b)."""
        encrypted.fee = compute_admission_fee(state, encrypted.bundle)
        growth = state.accounts.admit(encrypted.bundle, encrypted.fee)
        state.quotas.sizes[SYSTEM] += growth

        for use in list_counted_uses(state, encrypted.bundle):
            count_use(state, use.namespace, use.resource, use.amount)

        count_use(state, SYSTEM, "decryptions", MAX_ENCRYPTED_PER_BLOCK // capacity)

    def _verify(self, encrypted: EncryptedBundle) -> None:
        """Keep an admitted bundle's first ciphertext for the committee, if that is valid (H6, H9).

        The bundle counts as aborted until it has a plaintext.
        """
        encrypted.status = Status.ABORT
        encrypted.reason = "WRONG_RECIPIENTS"
        if self.allocation is None:
            return

        recipients = self.allocation.recipients
        entries = [entry for entry in encrypted.bundle.legs[0].entries if entry.startswith(recipients.digest)]
        if not entries:
            return

        encrypted.reason = "BAD_CIPHERTEXT"
        with suppress(InvalidError):
            encrypted.ciphertext = pvss.verify_ciphertext(entries[0], compute_label(encrypted.bundle), recipients)

    def list_share_positions(self, validator: int) -> list[tuple[int, int]]:
        """Return the ciphertext's number and the index of each of the validator's shares, in order (H7)."""
        indices = self.allocation.list_indices(validator) if self.allocation else []
        return list(product(range(len(self.ciphertexts)), indices))

    def release(self, validator: int, secret_key: bytes) -> ValidatorShares:
        """Return the decryption shares that a validator releases once the block is final (H7)."""
        ciphertexts = self.ciphertexts
        shares = []
        for number, index in self.list_share_positions(validator):
            shares.append(pvss.create_share(ciphertexts[number], index, secret_key))
        return ValidatorShares(validator, b"".join(shares))

    def read_shares(self, released: ValidatorShares) -> dict[tuple[int, int], bytes]:
        """Return a validator's shares by ciphertext and index, or nothing unless all are present and valid (H7)."""
        positions = self.list_share_positions(released.validator)
        if len(released.shares) != pvss.SHARE_BYTES * len(positions):
            return {}

        ciphertexts = self.ciphertexts
        shares = dict(zip(positions, split_into_chunks(released.shares, pvss.SHARE_BYTES), strict=True))
        for (number, index), share in shares.items():
            if not pvss.is_valid_share(ciphertexts[number], index, share):
                return {}
        return shares

    def decrypt(
        self, released: Iterable[ValidatorShares], check_plaintext: Callable[[bytes, Bundle], CheckedItem]
    ) -> list[tuple[EncryptedBundle, bytes, CheckedItem]]:
        """Return the plaintexts that pass their stateless checks, or raise `InvalidError` if shares are lacking (H8).

        The caller applies each plaintext and passes the result to `record_plaintext` of its encrypted bundle.
        """
        decryptable = [encrypted for encrypted in self.bundles if encrypted.ciphertext]
        shares_by_ciphertext: list[dict[int, bytes]] = [{} for _ in decryptable]
        for validator_shares in released:
            for (number, index), share in self.read_shares(validator_shares).items():
                shares_by_ciphertext[number][index] = share

        plaintexts: list[tuple[EncryptedBundle, bytes, CheckedItem]] = []
        for encrypted, shares in zip(decryptable, shares_by_ciphertext, strict=True):
            assert encrypted.ciphertext is not None
            require(len(shares) >= encrypted.ciphertext.recipients.threshold, "execution needs a threshold of shares")
            message = pvss.decrypt(encrypted.ciphertext, shares)
            item = None if message is None else unpad(message)
            if item is None:
                continue

            checked = check_plaintext(item, encrypted.bundle)
            if isinstance(checked, Rejection):
                encrypted.record_plaintext(checked.reason.value)
            else:
                plaintexts.append((encrypted, item, checked))
        return plaintexts

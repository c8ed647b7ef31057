"""The first phase of a block, which admits and decrypts its encrypted bundles (encryption.md, H6-H9)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from sequencer_spec import pvss
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.execution.admission import check_payer, compute_admission_fee
from sequencer_spec.execution.charges import lacks_gas, list_counted_uses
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
from sequencer_spec.types.outcome import Rejection, Status

MAX_ENCRYPTED_PER_BLOCK = 64
MAX_SHARES_PER_BLOCK = 256


def is_encrypted(checked: CheckedItem) -> bool:
    """Return whether the item is an encrypted bundle that has passed its stateless checks."""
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
    reason: str
    fee: int = 0
    ciphertext: pvss.Ciphertext | None = None
    """Set if the bundle is admitted and its ciphertext is valid."""

    def record_plaintext(self, rejection: str) -> None:
        """Commit if the plaintext was admitted, and abort with the reason for its rejection otherwise."""
        self.status, self.reason = (Status.ABORT, f"BAD_PLAINTEXT:{rejection}") if rejection else (Status.COMMIT, "")


class Decryption:
    """The encrypted bundles of one block."""

    def __init__(self, items: Iterable[CheckedItem], committee: Committee) -> None:
        bundles = [each.bundle for each in items if isinstance(each, SignedBundle) and each.bundle.is_encrypted]
        self.bundles = [EncryptedBundle(bundle, Status.INADMISSIBLE, "") for bundle in bundles]
        self.allocation = allocate_shares(committee) if bundles else None

    @property
    def ciphertexts(self) -> list[pvss.Ciphertext]:
        """The ciphertexts for which validators release shares (H7)."""
        return [each.ciphertext for each in self.bundles if each.ciphertext]

    def admit(self, state: ChainState) -> None:
        """Admit and charge the bundles (H6)."""
        capacity = room = get_capacity(self.allocation)
        for encrypted in self.bundles:
            bundle = encrypted.bundle
            if rejection := check_payer(state, bundle):
                encrypted.reason = rejection
            elif room == 0:
                encrypted.reason = "DECRYPTION_FULL"
            elif lacks_gas(state, bundle):
                encrypted.reason = "GAS_FULL"
            else:
                encrypted.fee, room = compute_admission_fee(state, bundle), room - 1
                state.quotas.sizes[SYSTEM] += state.accounts.admit(bundle, encrypted.fee)
                for use in [*list_counted_uses(state, bundle), (SYSTEM, "decryptions", 64 // capacity)]:
                    count_use(state, *use)
                self._verify(encrypted)

    def _verify(self, encrypted: EncryptedBundle) -> None:
        encrypted.status, encrypted.reason = Status.ABORT, "WRONG_RECIPIENTS"
        if self.allocation is None:
            return
        recipients = self.allocation.recipients
        if entries := [entry for entry in encrypted.bundle.legs[0].entries if entry[:32] == recipients.digest]:
            encrypted.reason = "BAD_CIPHERTEXT"
            try:
                encrypted.ciphertext = pvss.verify_ciphertext(entries[0], compute_label(encrypted.bundle), recipients)
            except InvalidError:
                return

    def list_slots(self, validator: int) -> list[tuple[int, int]]:
        """Return the ciphertext's number and the index of each of the validator's shares, in order (H7)."""
        indices = self.allocation.list_indices(validator) if self.allocation else []
        return [(number, index) for number in range(len(self.ciphertexts)) for index in indices]

    def release(self, validator: int, secret_key: bytes) -> ValidatorShares:
        """Return a validator's shares for the block (H7)."""
        shares = (pvss.create_share(self.ciphertexts[n], index, secret_key) for n, index in self.list_slots(validator))
        return ValidatorShares(validator, b"".join(shares))

    def read_shares(self, released: ValidatorShares) -> dict[tuple[int, int], bytes]:
        """Return a validator's shares by slot, or nothing unless all of them are present and valid (H7)."""
        slots, size, ciphertexts = self.list_slots(released.validator), pvss.SHARE_BYTES, self.ciphertexts
        shares = {slot: released.shares[size * position :][:size] for position, slot in enumerate(slots)}
        is_valid = len(released.shares) == size * len(slots) and all(
            pvss.is_valid_share(ciphertexts[number], index, share) for (number, index), share in shares.items()
        )
        return shares if is_valid else {}

    def decrypt(
        self, released: Iterable[ValidatorShares], check_plaintext: Callable[[bytes, Bundle], CheckedItem]
    ) -> list[tuple[EncryptedBundle, bytes, CheckedItem]]:
        """Return the plaintexts that pass their stateless checks, or raise `InvalidError` if shares are lacking (H8).

        The caller applies each plaintext and passes the result to `record_plaintext` of its encrypted bundle.
        """
        shares = {slot: share for each in released for slot, share in self.read_shares(each).items()}
        plaintexts: list[tuple[EncryptedBundle, bytes, CheckedItem]] = []
        for number, encrypted in enumerate(each for each in self.bundles if each.ciphertext):
            assert encrypted.ciphertext is not None
            own = {index: share for (owner, index), share in shares.items() if owner == number}
            require(len(own) >= encrypted.ciphertext.recipients.threshold, "execution needs a threshold of shares")
            message = pvss.decrypt(encrypted.ciphertext, own)
            if message is None or (item := unpad(message)) is None:
                continue
            checked = check_plaintext(item, encrypted.bundle)
            if isinstance(checked, Rejection):
                encrypted.record_plaintext(checked.reason.value)
            else:
                plaintexts.append((encrypted, item, checked))
        return plaintexts

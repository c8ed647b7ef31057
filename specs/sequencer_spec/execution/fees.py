"""Sequence numbers, fees, and the sizes that fees and limits count (A3c, A6, A17, A28)."""

from sequencer_spec.encoding import encode
from sequencer_spec.execution.layout import MS_PER_SECOND
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Address, Height
from sequencer_spec.wrappers import compute_entry_gas, is_plain

NONCE_KEY_BYTES = 108
DELIVERY_BYTES = 121
FEE_BALANCE_BYTES = 104
"""The size of the entry `deposit/<hex address>` (A28)."""
BYTES_PER_SIGNER = 64
BYTES_PER_DECODED_ELEMENT = 32
MAX_SIZE_WITHOUT_EXCESS = 4_096
OPERATION_WEIGHT = 4
"""The weight of an operation or a condition. A reference or a declared key has the weight 1 (A3c)."""
WEIGHT_PER_WORK = 16
CIPHERTEXT_BYTES_PER_WORK = 128
DECLARED_GAS_PER_WORK = 8_000


class FeeAccounts:
    """Sequence numbers and fees. The sum of fee balances, stakes, held and burned fees is constant (A6, A17b)."""

    def __init__(self, genesis: Genesis) -> None:
        """Start with the fee balances of the genesis, and with nothing held or burned (A17)."""
        self.fee_balances = dict(genesis.fee_balances)
        self.sequences: dict[tuple[Address, int], int] = {}
        self.held = 0
        self.burned = 0
        self.parameters = genesis.parameters

    @property
    def entries(self) -> State:
        """The system keys of sequence numbers and fee balances, where zero stands for an absent key (A6, A17)."""
        entries: State = {f"deposit/{payer.hex()}": amount for payer, amount in self.fee_balances.items()}
        for (payer, nonce_key), sequence in self.sequences.items():
            entries[f"sequence/{payer.hex()}/{nonce_key}"] = sequence
        entries["held"] = self.held
        entries["burned"] = self.burned
        return entries

    def compute_fee(self, bundle: Bundle) -> int:
        """Return a bundle's fee without step fees and surcharges (A17)."""
        size_fee = self.parameters.fee_per_byte * count_bytes(bundle)
        work_fee = self.parameters.fee_per_work * (count_paid_work(bundle) - 1)
        prepaid_fee = self.parameters.fee_per_state_byte * count_prepaid_bytes(bundle)
        return self.parameters.fee_base + size_fee + work_fee + prepaid_fee

    def check_admission(
        self, bundle: Bundle, height: Height, time_ms: int, is_decrypted: bool = False
    ) -> FailureReason:
        """Reject a bundle for its validity window or, unless it is a plaintext, its sequence number (A3b, H8)."""
        if not is_decrypted:
            next_sequence = self.sequences.get((bundle.payer, bundle.nonce_key), 0)
            if bundle.sequence < next_sequence:
                return "SEQUENCE_USED"
            if bundle.sequence > next_sequence:
                return "SEQUENCE_GAP"

        if height < bundle.valid_from:
            return "NOT_YET_VALID"
        if time_ms // MS_PER_SECOND > bundle.valid_until:
            return "EXPIRED"
        return NO_FAILURE

    def admit(self, bundle: Bundle, fee: int, is_decrypted: bool = False) -> int:
        """Burn the fee, consume the sequence number and return the growth of the state (A6, H8)."""
        self.fee_balances[bundle.payer] = self.fee_balances.get(bundle.payer, 0) - fee
        self.burned += fee
        if is_decrypted:
            return 0
        self.sequences[bundle.payer, bundle.nonce_key] = bundle.sequence + 1
        return NONCE_KEY_BYTES if bundle.sequence == 0 else 0

    def withhold(self, payer: Address, deposit: int) -> None:
        """Move the deposit of a bundle that has to wait from its payer's fee balance to `held` (A17b)."""
        self.fee_balances[payer] -= deposit
        self.held += deposit

    def settle(self, payer: Address, deposit: int, charges: int) -> None:
        """Refund a bundle's deposit, and burn the charges that have become due since its admission (A17b)."""
        self.held -= deposit
        self.burned += charges
        self.fee_balances[payer] += deposit - charges


def count_excess_bytes(bundle: Bundle | None) -> int:
    """Return the excess size of a bundle, or 0 for a delivery (A3c)."""
    if bundle is None:
        return 0

    elements = 0
    for leg in bundle.legs:
        elements += len(leg.conditions) + len(leg.operations) + len(leg.access or ()) + len(leg.entries)
        for operation in leg.operations:
            elements += len(operation.arguments)

    decoded_size = len(encode(bundle)) + BYTES_PER_DECODED_ELEMENT * elements
    return max(0, decoded_size - MAX_SIZE_WITHOUT_EXCESS)


def count_bytes(bundle: Bundle) -> int:
    """Return the size for which a bundle pays its fee, which includes a signature for each signer (A17)."""
    signers = {bundle.payer} | {leg.signer for leg in bundle.legs}
    return len(encode(bundle)) + BYTES_PER_SIGNER * len(signers)


def count_prepaid_bytes(bundle: Bundle) -> int:
    """Return a bundle's prepaid bytes, which are the state that it pays for at admission (A28b)."""
    nonce_key_bytes = NONCE_KEY_BYTES if bundle.sequence == 0 else 0
    return nonce_key_bytes + DELIVERY_BYTES * count_sends(bundle).total()


def measure_growth(before: State, after: State) -> int:
    """Return the bytes that a change of the system state adds. Entries that shrink earn no credit (A28)."""
    growth = 0
    for key, value in after.items():
        old_size = measure({key: before.get(key, 0)})
        new_size = measure({key: value})
        growth += max(0, new_size - old_size)
    return growth


def count_paid_work(bundle: Bundle) -> int:
    """Return the work in a bundle's fee. A plain wrapper counts its entry gas instead of its declared gas (A36c)."""
    leg = bundle.legs[0]
    if leg.gas > 0 and is_plain(bundle):
        entry_gas = sum(compute_entry_gas(entry) for entry in leg.entries)
        return 1 + entry_gas // DECLARED_GAS_PER_WORK
    return count_work(bundle)


def count_work(bundle: Bundle | None) -> int:
    """Return the work of a bundle, or that of a delivery if `bundle` is None (A3c, A36c, H4)."""
    if bundle is None:
        return 1

    weight = 0
    declared_gas = 0
    for leg in bundle.legs:
        weight += OPERATION_WEIGHT * (len(leg.operations) + len(leg.conditions))
        weight += len(leg.references) + len(leg.access or ())
        declared_gas += leg.declared_gas
    work = 1 + weight // WEIGHT_PER_WORK + declared_gas // DECLARED_GAS_PER_WORK

    if bundle.is_encrypted:
        ciphertext_bytes = sum(len(ciphertext) for ciphertext in bundle.legs[0].entries)
        work += ciphertext_bytes // CIPHERTEXT_BYTES_PER_WORK
    return work

"""Sequence numbers, fees, and the sizes that fees and limits count (A3, A6, A17, A28)."""

from __future__ import annotations

from collections.abc import Sized

from sequencer_spec.encoding import encode
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.types.bundle import Bundle, OutputReference
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import Address, Height

NONCE_KEY_BYTES = 108
DELIVERY_BYTES = 121
FEE_BALANCE_BYTES = 104


class FeeAccounts:
    """Sequence numbers and fees. The sum of fee balances, stakes, held and burned fees is constant (A6, A17)."""

    def __init__(self, genesis: Genesis) -> None:
        self.fee_balances = dict(genesis.fee_balances)
        self.sequences: dict[tuple[Address, int], int] = {}
        self.held = 0
        self.burned = 0
        self.prices = genesis.parameters

    @property
    def entries(self) -> State:
        """The keys of the system state that track accounts, where zero stands for an absent key."""
        entries: State = {f"deposit/{payer.hex()}": amount for payer, amount in self.fee_balances.items()}
        entries |= {f"sequence/{payer.hex()}/{nonce_key}": n for (payer, nonce_key), n in self.sequences.items()}
        return entries | {"held": self.held, "burned": self.burned}

    def compute_fee(self, bundle: Bundle) -> int:
        """Return the fee that is due at admission at the lowest prices."""
        prices = self.prices
        fee = (
            prices.fee_base + prices.fee_per_byte * count_bytes(bundle) + prices.fee_per_work * (count_work(bundle) - 1)
        )
        return fee + prices.fee_per_state_byte * count_prepaid_bytes(bundle)

    def check_admission(self, bundle: Bundle, height: Height, time_ms: int, is_decrypted: bool = False) -> str:
        """Return what is wrong with the sequence number or the window, or an empty string (A3, H8)."""
        expected = self.sequences.get((bundle.payer, bundle.nonce_key), 0)
        if bundle.sequence != expected and not is_decrypted:
            return "SEQUENCE_USED" if bundle.sequence < expected else "SEQUENCE_GAP"
        if height < bundle.valid_from or time_ms // 1_000 > bundle.valid_until:
            return "NOT_YET_VALID" if height < bundle.valid_from else "EXPIRED"
        return ""

    def admit(self, bundle: Bundle, fee: int, is_decrypted: bool = False) -> int:
        """Burn the fee, consume the sequence number and return the growth of the state (A6, H8)."""
        self.fee_balances[bundle.payer] = self.fee_balances.get(bundle.payer, 0) - fee
        self.burned += fee
        if is_decrypted:
            return 0
        self.sequences[bundle.payer, bundle.nonce_key] = bundle.sequence + 1
        return 0 if bundle.sequence else NONCE_KEY_BYTES

    def withhold(self, payer: Address, deposit: int) -> None:
        self.fee_balances[payer] -= deposit
        self.held += deposit

    def settle(self, payer: Address, deposit: int, surcharge: int) -> None:
        """Return a decided bundle's deposit, and burn its key fee and state fee."""
        self.held -= deposit
        self.burned += surcharge
        self.fee_balances[payer] += deposit - surcharge


def count_excess_bytes(bundle: Bundle | None) -> int:
    """Return the excess size of a bundle, or 0 for a delivery (A3)."""
    if bundle is None:
        return 0
    lists: list[Sized] = [
        part for leg in bundle.legs for part in (leg.conditions, leg.operations, leg.access or (), leg.entries)
    ]
    lists += [operation.arguments for leg in bundle.legs for operation in leg.operations]
    return max(4_096, len(encode(bundle)) + 32 * sum(map(len, lists))) - 4_096


def count_bytes(bundle: Bundle) -> int:
    """Return the size of a bundle with its signatures (A17)."""
    return len(encode(bundle)) + 64 * len({bundle.payer, *(leg.signer for leg in bundle.legs)})


def count_prepaid_bytes(bundle: Bundle) -> int:
    """Return the system state that a bundle pays for at admission (A28)."""
    return (0 if bundle.sequence else NONCE_KEY_BYTES) + DELIVERY_BYTES * count_sends(bundle).total()


def measure_growth(before: State, after: State) -> int:
    """Return the bytes that a change of the system state adds. Entries that shrink earn no credit (A28)."""
    return sum(max(0, measure({key: value}) - measure({key: before.get(key, 0)})) for key, value in after.items())


def count_work(bundle: Bundle | None) -> int:
    """Return the item's work: 1, plus 1/4 per operation or condition, plus 1/16 per reference or declared key (A3)."""
    legs = () if bundle is None else bundle.legs
    arguments = [argument for leg in legs for operation in leg.operations for argument in operation.arguments]
    sixteenths = sum(isinstance(argument, OutputReference) for argument in arguments)
    for leg in legs:
        sixteenths += 4 * len(leg.operations) + 4 * len(leg.conditions) + len(leg.access or ())
    ciphertexts = legs[0].entries if bundle and bundle.is_encrypted else ()  # H4
    return 1 + sixteenths // 16 + sum(map(len, ciphertexts)) // 128 + sum(leg.gas for leg in legs) // 8_000

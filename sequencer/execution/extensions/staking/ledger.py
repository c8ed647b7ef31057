"""The records of stakes and keys in the system state (K1, K2).

    stake/<hex account>       a `Stake`
    validator/<hex account>   the account's latest registration, as a `Validator` of power 1
    key/<role>/<key>          a `KeyRecord` for each key that was ever registered
    name/<name>               the account that owns a validator name
    validator_ids             the number of validator ids that have been assigned
    staked                    the total of all bonded and unbonding stake
    epoch                     the current epoch

The records that change have a fixed width, so the end of an epoch does not alter the size of the state (A28).
"""

import struct
from collections.abc import Iterable
from typing import NamedTuple

from sequencer.protocol.chain.staking import HOST_ROLES, KeyRole
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Validator
from sequencer.protocol.items.bundle import is_valid_key
from sequencer.protocol.primitives import Address, Epoch, ReadState

EPOCH_KEY = "epoch"
STAKED_KEY = "staked"
VALIDATOR_IDS_KEY = "validator_ids"
SIGNING_ROLES = (KeyRole.CONSENSUS, KeyRole.L1)
"""The roles of the keys whose signatures can be evidence."""

# Each record has 8 reserved bytes, which are written as zeros and ignored when read.
_STAKE = struct.Struct(">QQQ8x?")
_KEY_RECORD = struct.Struct(">32sQQ8x")


class Stake(NamedTuple):
    """An account's stake in fee units."""

    bonded: int = 0
    unbonding: int = 0
    end_epoch: Epoch = 0
    """The first epoch whose committee does not rely on the unbonding stake."""
    is_slashed: bool = False

    def to_bytes(self) -> bytes:
        return _STAKE.pack(*self)


class KeyRecord(NamedTuple):
    """The owner of a key and, for a signing key, the range of epochs in which it has been elected."""

    account: Address
    first_epoch: Epoch = 0
    end_epoch: Epoch = 0
    """The first epoch after the range, or 0 if the key was never elected."""

    def to_bytes(self) -> bytes:
        return _KEY_RECORD.pack(*self)


def make_stake_key(account: Address) -> str:
    """Return the state key of an account's `Stake`."""
    return f"stake/{account.hex()}"


def make_validator_key(account: Address) -> str:
    """Return the state key of an account's registration."""
    return f"validator/{account.hex()}"


def make_name_key(name: str) -> str:
    """Return the state key of the account that owns a validator name."""
    return f"name/{name}"


def make_record_key(role: KeyRole, key: bytes) -> str:
    """Return the state key of the `KeyRecord` of a consensus key, L1 address or encryption key."""
    return f"key/{role.name.lower()}/{key.hex()}"


def map_record_keys(validator: Validator) -> dict[KeyRole, str]:
    """Return the state key of the `KeyRecord` of each key that a validator has. A genesis validator may lack some."""
    keys = {
        KeyRole.CONSENSUS: make_record_key(KeyRole.CONSENSUS, validator.public_key),
        KeyRole.L1: make_record_key(KeyRole.L1, validator.l1_address),
        KeyRole.ENCRYPTION: make_record_key(KeyRole.ENCRYPTION, validator.encryption_key),
    }
    for role, peer_id in zip(HOST_ROLES, (validator.votes, validator.data, validator.open), strict=True):
        keys[role] = f"key/host/{peer_id}"
    return {role: key for role, key in keys.items() if is_valid_key(key) and not key.endswith("/")}


def read_amount(read: ReadState, key: str) -> int:
    """Return the integer under a key, or 0 if it holds none."""
    value = read(key)
    return value if isinstance(value, int) else 0


def read_stake(read: ReadState, account: Address) -> Stake:
    """Return an account's stake, which is empty if it has never bonded."""
    value = read(make_stake_key(account))
    if isinstance(value, bytes):
        return Stake(*_STAKE.unpack(value))
    return Stake()


def read_validator(read: ReadState, account: Address) -> Validator | None:
    """Return an account's latest registration, if it has one."""
    value = read(make_validator_key(account))
    if not isinstance(value, bytes):
        return None
    return decode(value, Validator, "validator")


def read_key_record(read: ReadState, record_key: str) -> KeyRecord | None:
    """Return the record under a result of `make_record_key`, or None if that key was never registered."""
    value = read(record_key)
    if not isinstance(value, bytes):
        return None
    return KeyRecord(*_KEY_RECORD.unpack(value))


def read_signing_keys(read: ReadState, validators: Iterable[Validator]) -> list[tuple[str, KeyRecord]]:
    """Return the state key and the record of each consensus key and L1 key of some validators."""
    keys = [
        key for validator in validators for role, key in map_record_keys(validator).items() if role in SIGNING_ROLES
    ]
    return [(key, record) for key in keys if (record := read_key_record(read, key)) is not None]

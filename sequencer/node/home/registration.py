"""Rotate the keys in a validator's home, and build the registration that announces them on the chain (K2)."""

from dataclasses import replace

from sequencer.node.home.home import KEY_DIRECTORY, VALIDATOR_HOSTS, Home, HomeError
from sequencer.node.home.key_sets import KeySet, add_key_set
from sequencer.node.store.node_store import VOTE_LOG_DIRECTORY
from sequencer.node.store.vote_log import check_owner, read_records
from sequencer.protocol.chain.staking import Registration, make_registration
from sequencer.protocol.codec import WireStruct, decode, encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import StoreError
from sequencer.protocol.primitives import Address, Digest

_NEW_HOME = "create a new home with `sequencer init --candidate`"
MAX_FILE_BYTES = 4_096


class RegistrationFile(WireStruct, frozen=True):
    """A registration with the network and the stake account that its proofs name. It holds no secret."""

    network_id: Digest
    account: Address
    registration: Registration

    def to_bytes(self) -> bytes:
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> RegistrationFile:
        """Decode a file, or raise `DecodeError`."""
        return decode(data, cls, "registration")


def make_home_registration(home: Home, account: Address) -> Registration:
    """Return the registration of the home's newest key set for a stake account.

    Raises:
        HomeError: The home is not a validator's.
        DecodeError: The node's name is not a valid validator name.
    """
    _require_validator(home)
    hosts = [Ed25519Signer(getattr(home.keys, role)) for role in VALIDATOR_HOSTS]
    keys = home.keys.key_sets[-1].to_private_keys()
    address = str(home.config.p2p.advertise or "")
    return make_registration(home.genesis.network_id, account, home.config.name, keys, hosts, address)


def rotate_keys(home: Home) -> Home:
    """Durably add a new key set to a home, or raise `HomeError` if its node could not sign with it (D1)."""
    _require_validator(home)
    try:
        _, records = read_records(home.path / VOTE_LOG_DIRECTORY)
        check_owner(records, home.keys.vote_log_owner)
    except StoreError as error:
        raise HomeError(home.path, f"the vote log is unusable ({error}); {_NEW_HOME}", "no_vote_log") from None
    keys = KeySet.generate()
    add_key_set(home.path / KEY_DIRECTORY, keys, home.choose_passphrase_for_new_keys())
    return replace(home, keys=replace(home.keys, key_sets=(*home.keys.key_sets, keys)))


def _require_validator(home: Home) -> None:
    if not home.keys.is_validator:
        raise HomeError(home.path, f"the home has no validator keys; {_NEW_HOME}", "not_a_validator")

"""The Python client for the JSON-RPC API. It verifies outcomes with a light client.

`Client` runs on asyncio and on trio. `SyncClient` has the same methods for code without an event loop.

Example:
    async with Client("http://127.0.0.1:8600") as client:
        genesis = await client.fetch_genesis(trusted_genesis_hash)
        alice = Account(seed)
        builder = BundleBuilder(genesis).add_leg("gamma", alice, [operation("set", "kv/color", b"blue")])
        receipt = await client.transact(builder, alice)
"""

from sequencer.protocol.chain.staking import Registration, make_registration
from sequencer.protocol.light import ForkError, TrustedEpoch, TrustExpiredError
from sequencer.sdk.blocking import SyncClient
from sequencer.sdk.builder import (
    Account,
    BundleBuilder,
    conditional,
    declare_access,
    operation,
    pack_entries,
    sign_bundle,
)
from sequencer.sdk.client import Client
from sequencer.sdk.encryption import EncryptedItem
from sequencer.sdk.errors import DecryptionError, OutdatedGenesisError
from sequencer.sdk.faucet import request_funds
from sequencer.sdk.send_queue import Completion, Fate
from sequencer.sdk.sender import Sender, open_sender

__all__ = [
    "Account",
    "BundleBuilder",
    "Client",
    "Completion",
    "DecryptionError",
    "EncryptedItem",
    "Fate",
    "ForkError",
    "OutdatedGenesisError",
    "Registration",
    "Sender",
    "SyncClient",
    "TrustExpiredError",
    "TrustedEpoch",
    "conditional",
    "declare_access",
    "make_registration",
    "open_sender",
    "operation",
    "pack_entries",
    "request_funds",
    "sign_bundle",
]

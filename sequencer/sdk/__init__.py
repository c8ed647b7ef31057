"""The Python client for the JSON-RPC API. It verifies outcomes with a light client.

`Client` runs on asyncio and on trio. `SyncClient` has the same methods for code without an event loop.

Example:
    async with Client("http://127.0.0.1:8600") as client:
        genesis = await client.fetch_genesis(trusted_genesis_hash)
        alice = Account(seed)
        builder = BundleBuilder(genesis).add_leg("gamma", alice, [operation("set", "kv/color", b"blue")])
        receipt = await client.transact(builder, alice)
"""

from sequencer.api.errors import explain_abort
from sequencer.api.genesis_file import GenesisFileError, read_genesis
from sequencer.protocol.chain.directory import ExecutorKey, Listing, RollupRequest, make_executor_key
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.chain.staking import Registration, make_registration
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, LocalError, SequencerError, VerificationError
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import (
    MAX_NONCE_KEY,
    AccessMode,
    AccessSet,
    Argument,
    AtLeast,
    Bundle,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.fees import compute_fee
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.light import (
    EvidenceSummary,
    ForkError,
    LightClient,
    TrustedEpoch,
    TrustExpiredError,
    VerifiedAbsence,
    VerifiedCertificate,
    VerifiedEffects,
    VerifiedFile,
    VerifiedInclusion,
    VerifiedList,
    VerifiedReceipt,
    VerifiedSolvency,
    VerifiedState,
    verify_file,
    verify_receipt,
)
from sequencer.protocol.primitives import Address, Digest, Height, RollupId
from sequencer.protocol.security.records import StepStatus
from sequencer.sdk.blocking import SyncClient
from sequencer.sdk.builder import (
    DEFAULT_DECIDE_WITHIN,
    Account,
    BundleBuilder,
    conditional,
    declare_access,
    operation,
    pack_entries,
    sign_bundle,
    with_suggested_price,
)
from sequencer.sdk.client import Client
from sequencer.sdk.encryption import EncryptedItem
from sequencer.sdk.errors import (
    ClientError,
    DecryptionError,
    DroppedError,
    NotFinalError,
    OutdatedGenesisError,
    RejectedError,
    ResponseError,
    UnreachableError,
)
from sequencer.sdk.faucet import FaucetError, request_funds
from sequencer.sdk.finality import FinalBlock, FinalTransaction
from sequencer.sdk.send_queue import Completion, Fate
from sequencer.sdk.sender import Sender, open_sender
from sequencer.vm.builtin.amm import compute_amount_out, make_reserve_key
from sequencer.vm.builtin.conditions import make_account_nonce_key
from sequencer.vm.discovery import find_standard_operations

__all__ = [
    "DEFAULT_DECIDE_WITHIN",
    "MAX_NONCE_KEY",
    "U64_MAX",
    "AccessMode",
    "AccessSet",
    "Account",
    "Address",
    "Argument",
    "AtLeast",
    "Bundle",
    "BundleBuilder",
    "Client",
    "ClientError",
    "Completion",
    "Condition",
    "DecodeError",
    "DecryptionError",
    "Digest",
    "DroppedError",
    "EncryptedItem",
    "Equals",
    "EvidenceSummary",
    "ExecutorKey",
    "Fate",
    "FaucetError",
    "FinalBlock",
    "FinalTransaction",
    "ForkError",
    "Genesis",
    "GenesisFileError",
    "Height",
    "HeightWindow",
    "InRange",
    "Leg",
    "LightClient",
    "Listing",
    "LocalError",
    "NonceIs",
    "NotFinalError",
    "Operation",
    "OutdatedGenesisError",
    "OutputReference",
    "Reason",
    "Registration",
    "RejectedError",
    "ResponseError",
    "Rollup",
    "RollupId",
    "RollupKind",
    "RollupRequest",
    "Sender",
    "SequencerError",
    "SignedBundle",
    "Status",
    "StepStatus",
    "SyncClient",
    "TimeWindow",
    "Transfer",
    "TrustExpiredError",
    "TrustedEpoch",
    "UnreachableError",
    "VerificationError",
    "VerifiedAbsence",
    "VerifiedCertificate",
    "VerifiedEffects",
    "VerifiedFile",
    "VerifiedInclusion",
    "VerifiedList",
    "VerifiedReceipt",
    "VerifiedSolvency",
    "VerifiedState",
    "compute_amount_out",
    "compute_fee",
    "conditional",
    "declare_access",
    "explain_abort",
    "find_standard_operations",
    "make_account_nonce_key",
    "make_balance_key",
    "make_executor_key",
    "make_registration",
    "make_reserve_key",
    "open_sender",
    "operation",
    "pack_entries",
    "read_genesis",
    "request_funds",
    "sign_bundle",
    "verify_ed25519",
    "verify_file",
    "verify_receipt",
    "with_suggested_price",
]

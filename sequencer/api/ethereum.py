"""The parameters of the Ethereum JSON-RPC methods, and the results of those for bundles (`specs/node/eth-rpc.md`).

Ethereum's conventions differ from those of the `seq_` methods: names are in camel case, integers are hexadecimal
*quantities*, hex digits may have either case, and null stands for an omitted value.
"""

import re
from typing import TYPE_CHECKING, Annotated, Any, Literal, NotRequired, TypeAlias, TypedDict

from msgspec import Meta, Struct, field

from sequencer.api.encoding import Hex, Hex32, StrictStruct, documented_as, make_scalar, read_hex, read_number
from sequencer.api.results.submissions import BundleStatus
from sequencer.api.waiting import WaitMs
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.chain_settings import MAX_CODE_LIMIT
from sequencer.protocol.ethereum.mailbox import MAX_MESSAGE_BYTES, MAX_MESSAGES
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.protocol.items.extensions.evm_bundle import MAX_CONDITIONS
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.secured_rollups.records import StepStatus

WORD_MAX = 2**256 - 1
MAX_TOPICS = 4
MAX_ALTERNATIVES = 1_000
"""The number of addresses in a log filter, and of topics at each position."""
MAX_CALL_AUTHORIZATIONS = 256
"""Bounds the time to recover the signers of a call object's authorizations, which takes one step."""
MAX_SIMULATED_BLOCKS = 256
MAX_STORAGE_SLOTS = 1_024
"""The number of slots in one `eth_getStorageValues`."""
BLOCK_TAGS = ("earliest", "latest", "safe", "finalized", "pending")
_QUANTITY = re.compile(r"0x[0-9a-fA-F]{1,64}")


def read_quantity(value: object, path: str, maximum: int = WORD_MAX) -> int:
    """Parse a hexadecimal quantity or a JSON number."""
    if type(value) is str and _QUANTITY.fullmatch(value):
        value = int(value, 16)
    elif type(value) is not int:
        raise DecodeError(path, 'must be a hex quantity such as "0x1a"')
    return read_number(value, path, maximum)


def read_data(value: object, path: str, max_bytes: int = U64_MAX, min_bytes: int = 0) -> bytes:
    """Parse `0x` followed by pairs of hex digits in either case."""
    return read_hex(value.lower() if type(value) is str else value, path, max_bytes, min_bytes)


def read_address(value: object, path: str) -> bytes:
    """Parse a 20-byte address. Its EIP-55 checksum is not verified."""
    return read_data(value, path, ADDRESS_BYTES, ADDRESS_BYTES)


def _read_block_number(value: object, path: str) -> int | str:
    if type(value) is str and not value.startswith("0x"):
        if value not in BLOCK_TAGS:
            raise DecodeError(path, f"must be a hex block number or one of {', '.join(BLOCK_TAGS)}")
        return value
    return read_quantity(value, path, 2**63 - 1)


def _read_block_id(value: object, path: str) -> int | str | bytes:
    """Parse a number, a tag, a hash or an EIP-1898 object. Every block is canonical."""
    if isinstance(value, dict):
        if (value.get("blockHash") is None) == (value.get("blockNumber") is None):
            raise DecodeError(path, "must have either blockHash or blockNumber")
        if value.get("blockHash") is not None:
            return read_data(value["blockHash"], path, 32, 32)
        return _read_block_number(value["blockNumber"], path)
    if type(value) is str and len(value) == 66:
        return read_data(value, path)
    return _read_block_number(value, path)


def _read_alternatives(value: object, path: str, size: int) -> frozenset[bytes]:
    """Parse one value or a list of them. The empty set matches everything."""
    values = value if isinstance(value, list) else [value]
    if len(values) > MAX_ALTERNATIVES:
        raise DecodeError(path, f"must have at most {MAX_ALTERNATIVES} entries")
    return frozenset(() if None in values else [read_data(value, path, size, size) for value in values])


if TYPE_CHECKING:
    Quantity = int
    Quantity64 = int
    Data = bytes
    CallData = bytes
    Code = bytes
    Payload = bytes
    Address = bytes
    Hash = bytes
    BlockNumber: TypeAlias = int | str
    BlockId: TypeAlias = int | str | bytes
    Addresses: TypeAlias = frozenset[bytes]
    Topics: TypeAlias = frozenset[bytes]
else:
    Quantity = make_scalar("Quantity", read_quantity)
    Quantity64 = make_scalar("Quantity64", read_quantity, maximum=U64_MAX)
    Data = make_scalar("Data", read_data)
    CallData = make_scalar("CallData", read_data, max_bytes=2 * MAX_CODE_LIMIT)
    Code = make_scalar("Code", read_data, max_bytes=MAX_CODE_LIMIT)
    Payload = make_scalar("Payload", read_data, max_bytes=MAX_MESSAGE_BYTES)
    Address = make_scalar("Address", read_address)
    Hash = make_scalar("Hash", read_data, min_bytes=32, max_bytes=32)
    BlockNumber = make_scalar("BlockNumber", _read_block_number)
    BlockId = make_scalar("BlockId", _read_block_id)
    Addresses = make_scalar("Addresses", _read_alternatives, size=ADDRESS_BYTES)
    Topics = make_scalar("Topics", _read_alternatives, size=32)


class AccessListEntry(Struct, frozen=True, rename="camel"):
    """An entry of an EIP-2930 access list."""

    address: Address
    storage_keys: tuple[Hash, ...] = ()


class AuthorizationEntry(Struct, frozen=True, rename="camel"):
    """An EIP-7702 authorization. One without a valid signature costs gas and has no effect."""

    chain_id: Quantity
    address: Address
    nonce: Quantity64
    y_parity: Quantity64 | None = None
    r: Quantity | None = None
    s: Quantity | None = None

    def recover(self) -> Authorization:
        """Return the authorization with its signer."""
        authorization = Authorization(
            self.chain_id, self.address, self.nonce, y_parity=self.y_parity or 0, r=self.r or 0, s=self.s or 0
        )
        return authorization.recover()


def format_authorization(authorization: Authorization) -> dict[str, object]:
    """Return the JSON form of an authorization, which `AuthorizationEntry` reads."""
    chain_id, address, nonce, y_parity, r, s, _ = authorization
    numbers = {"chainId": chain_id, "nonce": nonce, "yParity": y_parity, "r": r, "s": s}
    return {"address": address} | {name: hex(number) for name, number in numbers.items()}


class CallObject(Struct, frozen=True, rename="camel"):
    """An unsigned transaction. As in geth, unknown fields are ignored, because tools send many of their own."""

    sender: Address | None = field(default=None, name="from")
    to: Address | None = None
    gas: Quantity64 | None = None
    gas_price: Quantity | None = None
    max_fee_per_gas: Quantity | None = None
    max_priority_fee_per_gas: Quantity | None = None
    value: Quantity | None = None
    input: CallData | None = None
    data: CallData | None = None
    """The older name of `input`."""
    nonce: Quantity64 | None = None
    chain_id: Quantity64 | None = None
    access_list: tuple[AccessListEntry, ...] | None = None
    blob_versioned_hashes: list[Any] | None = None
    authorization_list: Annotated[tuple[AuthorizationEntry, ...], Meta(max_length=MAX_CALL_AUTHORIZATIONS)] | None = (
        None
    )


class AccountOverride(StrictStruct, frozen=True, rename="camel"):
    """Changes to an account for the duration of a call."""

    balance: Quantity | None = None
    nonce: Quantity64 | None = None
    code: Code | None = None
    state: dict[str, Quantity] | None = None
    """Replaces all storage, whereas `stateDiff` changes only the given slots."""
    state_diff: dict[str, Quantity] | None = None


Overrides: TypeAlias = dict[str, AccountOverride]
"""Changes to accounts by their addresses."""


class BlockOverrides(StrictStruct, frozen=True, rename="camel"):
    """Changes to the block that a call sees."""

    number: Quantity64 | None = None
    time: Quantity64 | None = None
    gas_limit: Quantity64 | None = None
    fee_recipient: Address | None = None
    prev_randao: Quantity | None = None
    base_fee_per_gas: Quantity64 | None = None
    coinbase: Address | None = None
    """This and the following fields are the older names of the previous three, which Foundry sends."""
    random: Quantity | None = None
    base_fee: Quantity64 | None = None

    def get_fee_recipient(self) -> bytes | None:
        """Return the fee recipient under either of its names, or None if neither is set."""
        return self.fee_recipient or self.coinbase

    def get_randomness(self) -> bytes | None:
        """Return the 32 bytes of randomness under either of their names, or None if neither is set."""
        randomness = self.random if self.prev_randao is None else self.prev_randao
        return None if randomness is None else randomness.to_bytes(32)

    def get_base_fee(self) -> int | None:
        """Return the base fee in wei under either of its names, or None if neither is set."""
        return self.base_fee if self.base_fee_per_gas is None else self.base_fee_per_gas


class SimulatedBlockCalls(StrictStruct, frozen=True, rename="camel"):
    """One block of `eth_simulateV1`."""

    block_overrides: BlockOverrides | None = None
    state_overrides: Overrides | None = None
    calls: tuple[CallObject, ...] | None = None


class SimulationRequest(StrictStruct, frozen=True, rename="camel"):
    """The blocks and options of `eth_simulateV1`."""

    block_state_calls: Annotated[tuple[SimulatedBlockCalls, ...], Meta(min_length=1)]
    trace_transfers: bool | None = None
    """Whether to report transfers of ether as logs."""
    validation: bool | None = None
    """Whether to check nonces and charge the base fee."""
    return_full_transactions: bool | None = None


class LogCriteria(Struct, frozen=True, rename="camel"):
    """The filter object of `eth_getLogs`. A log matches if its address and each topic are among the alternatives."""

    from_block: BlockNumber | None = None
    to_block: BlockNumber | None = None
    block_hash: Hash | None = None
    address: Addresses | None = None
    topics: Annotated[tuple[Topics | None, ...], Meta(max_length=MAX_TOPICS)] | None = None


class ChainConditions(TypedDict):
    """The ERC-7796 options for one chain (A31). Bounds are inclusive, and timestamps are in seconds."""

    chainId: int | str
    knownAccounts: NotRequired[dict[str, dict[str, int | str | None]]]
    """Maps an address to the expected `balance`, `nonce`, `code`, `codeHash` and storage slots."""
    blockNumberMin: NotRequired[int | str | None]
    blockNumberMax: NotRequired[int | str | None]
    timestampMin: NotRequired[int | str | None]
    timestampMax: NotRequired[int | str | None]


_Leg: TypeAlias = Annotated[Any, documented_as(Data, CallObject)]
_Conditions: TypeAlias = Annotated[dict[str, Any], documented_as(ChainConditions)]


class RawBundle(StrictStruct, frozen=True, rename="camel"):
    """Transactions that take effect together or not at all (A30)."""

    txs: Annotated[tuple[_Leg, ...], Meta(min_length=1, max_length=MAX_LEGS)]
    """Signed raw transactions. A simulation also accepts call objects."""
    valid_until: Quantity64 | None = None
    """The last block timestamp, in seconds, at which the bundle may execute. Only a simulation may omit it."""
    conditions: Annotated[tuple[_Conditions, ...], Meta(max_length=MAX_CONDITIONS)] | None = None


class TransactionParams(StrictStruct, frozen=True):
    """A transaction for the node to complete."""

    transaction: CallObject


class DataParams(StrictStruct, frozen=True):
    """A byte string, such as a signed transaction."""

    data: Data


class SyncSendParams(StrictStruct, frozen=True):
    """A signed transaction, and the milliseconds to wait for its receipt (EIP-7966)."""

    data: Data
    timeout: Quantity64 | None = None


class ConditionalParams(StrictStruct, frozen=True):
    """A signed transaction and its ERC-7796 options."""

    data: Data
    options: dict[str, Any]


class BundleParams(StrictStruct, frozen=True):
    """A bundle to send or simulate."""

    bundle: RawBundle


class HashParams(StrictStruct, frozen=True):
    """The hash of a transaction or bundle."""

    hash: Hash


class BundleQueryParams(StrictStruct, frozen=True, rename="camel"):
    """The hash of a transaction or bundle, and optionally the only chains whose executors the node asks about it."""

    hash: Hash
    chain_ids: tuple[Quantity64, ...] | None = None
    wait_ms: WaitMs | None = None
    """How long the node may hold the call while the bundle is pending."""


class HeldHashParams(StrictStruct, frozen=True):
    """The hash of a transaction or bundle, and how long an executor may hold a relay's call while that is pending."""

    hash: Hash
    wait_ms: WaitMs = 0


class HeldReceiptParams(HeldHashParams, frozen=True):
    """A request for a receipt that may not exist yet."""

    awaits_gap: bool = False
    """Whether the call is also held for a transaction that follows a missing nonce."""


class AddressParams(StrictStruct, frozen=True):
    """The parameters of a method that takes only an address."""

    address: Address


class EthAccountParams(StrictStruct, frozen=True):
    """Selects an account in the state after a block."""

    address: Address
    block: BlockId | None = None


class StorageParams(StrictStruct, frozen=True):
    """A storage slot after a block."""

    address: Address
    slot: Quantity
    block: BlockId | None = None


class StorageValuesParams(StrictStruct, frozen=True):
    """Storage slots by address, after a block."""

    requests: dict[str, tuple[Quantity, ...]]
    block: BlockId | None = None


class EthBlockParams(StrictStruct, frozen=True):
    """A block, and whether to return whole transactions instead of their hashes."""

    block: BlockId
    hydrated: bool | None = None


class IndexParams(StrictStruct, frozen=True):
    """A position in a block."""

    block: BlockId
    index: Quantity64


class CallParams(StrictStruct, frozen=True):
    """A transaction to run on the state after a block."""

    transaction: CallObject
    block: BlockId | None = None
    overrides: Overrides | None = None
    block_overrides: BlockOverrides | None = None


class EthSimulateParams(StrictStruct, frozen=True):
    """Blocks to simulate after a block."""

    request: SimulationRequest
    block: BlockId | None = None


class FeeHistoryParams(StrictStruct, frozen=True):
    """A range of blocks, and the percentiles of the priority fees to report for each."""

    count: Quantity64
    newest: BlockNumber
    percentiles: Annotated[tuple[Annotated[float, Meta(ge=0, le=100)], ...], Meta(max_length=100)] | None = None


class LogParams(StrictStruct, frozen=True):
    """The logs to find or watch."""

    filter: LogCriteria


class PendingFilterParams(StrictStruct, frozen=True):
    """The parameters of a filter for pending transactions. geth's option to report them in full must not be set."""

    hydrated: bool | None = None


class FilterParams(StrictStruct, frozen=True):
    """The id of a filter or subscription."""

    id: Quantity


class EthSubscribeParams(StrictStruct, frozen=True):
    """The kind of notification, and for `logs` the filter."""

    kind: str
    filter: LogCriteria | None = None


QuantityText: TypeAlias = Annotated[str, Meta(pattern="^0x(0|[1-9a-f][0-9a-f]*)$")]


class SentBundle(TypedDict):
    """The hash of a submitted bundle."""

    bundleHash: Hex32


class LegOutcome(TypedDict):
    """How a leg ran."""

    status: Literal["succeeded", "failed", "skipped"] | None
    """None if the leg is not included. In an aborted bundle, a leg that succeeded has been undone."""
    gasUsed: QuantityText | None
    error: NotRequired[str]
    """The decoded reason, if this leg failed."""
    revertData: NotRequired[Hex]


class AttemptedCall(TypedDict):
    """The call of a transaction that is in no block."""

    sender: Hex
    to: Hex | None
    value: QuantityText
    input: Hex


class LegReport(LegOutcome):
    """A leg of a submitted bundle. Its results are None unless it is included in a block."""

    chainId: QuantityText
    hash: Hex32
    blockNumber: QuantityText | None
    call: NotRequired[AttemptedCall]
    """Present in an aborted wrapper, whose transactions no other method returns."""


class BundleReport(TypedDict):
    """The status of a bundle of Ethereum transactions."""

    bundleHash: Hex32
    status: BundleStatus
    reason: str
    height: QuantityText | None
    """The sequencer's height that ordered the bundle."""
    legs: list[LegReport]
    """The Ethereum transactions, without any other legs."""
    wrapperId: NotRequired[Hex32]
    """The id of the wrapper that carries the transactions, if they need one (A36)."""
    wrapper: NotRequired[Hex]
    """That wrapper's encoded `Bundle` once it is decided, from which a client can recompute its id."""
    steps: NotRequired[dict[str, StepStatus | None]]
    """In a network with secured rollups, the status of a committed wrapper on each of them (W7)."""


class LogFields(TypedDict):
    """A log without its position."""

    address: Hex
    topics: tuple[Hex32, ...]
    data: Hex


class RemoteLogs(TypedDict):
    """The logs that a transaction emits on another chain."""

    chainId: QuantityText
    logs: list[LogFields]


class SimulatedLeg(LegOutcome):
    """A leg of a simulated bundle."""

    chainId: QuantityText
    hash: NotRequired[Hex32]
    """Absent for an unsigned leg."""
    gasEstimate: QuantityText
    """The leg's gas limit or, if it has none, a limit that gives the same outcome."""
    output: Hex
    logs: list[LogFields]
    remoteLogs: list[RemoteLogs]
    """One entry for each other chain that the leg changes through cross-chain calls."""


class SimulatedBundle(TypedDict):
    """The outcome that a bundle would have as the only item of the next block."""

    status: Literal["committed", "aborted"]
    reason: str
    legs: list[SimulatedLeg]


class LegCall(StrictStruct, frozen=True):
    """A transaction to simulate after the previous ones. It names its nonce and its fees."""

    call: CallObject
    inbox: Annotated[tuple[tuple[Hash, Payload], ...], Meta(max_length=MAX_MESSAGES + 1)] = ()
    """The key and the payload of each message that it can take."""
    is_admitted: bool = False
    """Whether the caller has checked the sender and the base fee. The sender then skips to the nonce of the call."""
    is_delayed: bool = False
    """If this is set in the last leg, all legs run one second after the time of the next block."""


MAX_SIMULATED_BUNDLES = 16
LegCalls: TypeAlias = Annotated[tuple[LegCall, ...], Meta(min_length=1, max_length=MAX_LEGS)]
"""The legs that a bundle has on one external rollup, up to the one whose result is wanted (A39e)."""


class LegCallsParams(StrictStruct, frozen=True):
    """The legs of several bundles, each of which is simulated without the others."""

    bundles: Annotated[tuple[LegCalls, ...], Meta(min_length=1, max_length=MAX_SIMULATED_BUNDLES)]


class LegCallResult(Struct, frozen=True, rename="camel"):
    """The result of simulating a series of legs, which is that of the first failed leg or else of the last one."""

    code: str = ""
    """The failure code (A47), or empty after a success."""
    error: str = ""
    gas_used: int = 0
    gas_spent: int = 0
    """The gas before refunds."""
    output: Data = b""
    logs: tuple[LogFields, ...] = ()
    remote_logs: tuple[RemoteLogs, ...] = ()
    quota_error: str | None = None
    """Set if the steps succeeded, but an embedded rollup has no room for them. A later step may still make room."""


class ArrivalsParams(StrictStruct, frozen=True):
    """A position among the transactions that have entered a pool, or null for the current one."""

    seen: Quantity64 | None = None

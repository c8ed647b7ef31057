"""The name, parameter struct and result type of every JSON-RPC method.

The server binds a handler to each `Method` below, and the SDK passes the same object to `Client.request`, so both
sides are type-checked against one definition. Positional parameters follow the order of the struct's fields.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any, Generic, TypeAlias, TypeVar, cast, get_args

from msgspec import Meta, Struct, field

from sequencer.api import results
from sequencer.api.encoding import U64, BlockHeight, Hex32, StateKey, StrictStruct, Text, from_json
from sequencer.api.transactions import Channel
from sequencer.errors import DecodeError

MAX_ITEMS_PER_CALL = 1_000
MAX_EVIDENCE_PER_QUERY = 100
MAX_WAIT_MS = 9_000
"""The longest wait for finality. It is below the server's request deadline of 10 s."""

Transaction: TypeAlias = Any
"""A `RawTransaction` or a `TransactionObject`.

Handlers decode it separately, because the two forms have no tag and because one invalid transaction must not fail a
bulk submission.
"""

ParamsT = TypeVar("ParamsT", bound=Struct)
ResultT = TypeVar("ResultT")


@dataclass(frozen=True)
class Method(Generic[ParamsT, ResultT]):
    """The signature of a JSON-RPC method."""

    name: str
    params: type[ParamsT]
    result: type[ResultT]

    def read_params(self, value: object) -> ParamsT:
        """Decode named or positional parameters, or raise `DecodeError`."""
        if isinstance(value, list):
            names = self._get_positional_names(value)
            if len(value) > len(names):
                raise DecodeError("$", f"has {len(value)} parameters, but {self.name} takes at most {len(names)}")
            value = dict(zip(names, value, strict=False))
        return from_json(value, self.params)

    def _get_positional_names(self, values: list[object]) -> tuple[str, ...]:
        """Return the field order. For a tagged union, the first value is the tag and selects the other fields."""
        variants = get_args(self.params)
        if not variants:
            return self.params.__struct_encode_fields__
        tags = [variant.__struct_config__.tag for variant in variants]
        variant = variants[tags.index(values[0]) if values and values[0] in tags else 0]
        return (variant.__struct_config__.tag_field, *variant.__struct_encode_fields__)


class NoParams(StrictStruct, frozen=True):
    """An empty parameter list."""


class SendParams(StrictStruct, frozen=True):
    """Submits one signed transaction."""

    transaction: Transaction
    wait_ms: Annotated[int, Meta(ge=0, le=MAX_WAIT_MS)] | None = None
    """If set, the node waits for finality and the result is a full `ReceiptResponse`."""
    preflight: bool | None = None
    """Whether to simulate the transaction first and reject it if it would abort."""


class SendManyParams(StrictStruct, frozen=True):
    """Submits signed transactions in bulk."""

    transactions: Annotated[list[Transaction], Meta(min_length=1, max_length=MAX_ITEMS_PER_CALL)]


class SimulateParams(StrictStruct, frozen=True):
    """Dry-runs a transaction, which may be unsigned."""

    transaction: Transaction


class IdParams(StrictStruct, frozen=True):
    """Selects a bundle or another item."""

    id: Hex32


class BlockParams(StrictStruct, frozen=True):
    """Selects a block, by default the latest, and optionally the bytes of its items."""

    height: BlockHeight | None = None
    items: bool | None = None


class BlocksParams(StrictStruct, frozen=True):
    """Selects the heights from `start` up to but excluding `until`."""

    start: BlockHeight = field(name="from")
    until: U64 | None = None


class StateParams(StrictStruct, frozen=True):
    """Selects a state key, by default at the latest height."""

    rollup: Text
    key: StateKey
    height: U64 | None = None


class EntriesParams(StrictStruct, frozen=True):
    """Selects the keys of a rollup, or of `system`, that start with `prefix` and sort after `after`."""

    rollup: Text
    prefix: Text | None = None
    height: U64 | None = None
    after: Text | None = None


class AccountParams(StrictStruct, frozen=True):
    """Selects a payer."""

    address: Hex32


class EvidenceParams(StrictStruct, frozen=True):
    """Selects a page of evidence by index."""

    start: U64 | None = field(name="from", default=None)
    limit: Annotated[int, Meta(ge=1, le=MAX_EVIDENCE_PER_QUERY)] | None = None


class SubscribeParams(Struct, frozen=True):
    """Ignored, because the method only points clients to the event stream."""

    topic: Any = None


class _ProofParams(StrictStruct, frozen=True, tag_field="kind"):
    """Base class of proof requests. A missing `height` means the latest certified height."""


class StateProofParams(_ProofParams, frozen=True, tag="state"):
    """Proves the value or absence of a state key."""

    rollup: Text
    key: StateKey
    height: U64 | None = None


class SequenceProofParams(_ProofParams, frozen=True, tag="sequence"):
    """Proves a payer's next sequence number."""

    address: Hex32
    channel: Channel
    height: U64 | None = None


class FeeBalanceProofParams(_ProofParams, frozen=True, tag="fee_balance"):
    """Proves a payer's fee balance."""

    address: Hex32
    height: U64 | None = None


class OutcomeProofParams(_ProofParams, frozen=True, tag="outcome"):
    """Proves that a bundle or message delivery committed or aborted."""

    id: Hex32


class InclusionProofParams(_ProofParams, frozen=True, tag="inclusion"):
    """Proves the position of an item and its legs in a block, whatever the outcome."""

    id: Hex32


class ListProofParams(_ProofParams, frozen=True, tag="list"):
    """Proves the complete list of a rollup's legs in a block or, for `system`, of the block's items."""

    rollup: Text
    height: U64 | None = None


class MessageProofParams(_ProofParams, frozen=True, tag="message"):
    """Proves that a rollup sent a cross-rollup message."""

    rollup: Text
    id: Hex32


class VerdictProofParams(_ProofParams, frozen=True, tag="verdict"):
    """Proves the last verdict of an external rollup's executors on a bundle."""

    rollup: Text
    id: Hex32


ValueProofParams: TypeAlias = StateProofParams | SequenceProofParams | FeeBalanceProofParams
ProofParams: TypeAlias = (
    ValueProofParams
    | OutcomeProofParams
    | InclusionProofParams
    | ListProofParams
    | MessageProofParams
    | VerdictProofParams
)

SEND_TRANSACTION = Method("seq_sendTransaction", SendParams, results.TransactionStatus)
SEND_BUNDLE = Method("seq_sendBundle", SendParams, results.TransactionStatus)
SEND_TRANSACTIONS = Method("seq_sendTransactions", SendManyParams, results.SubmissionsResponse)
SIMULATE_BUNDLE = Method("seq_simulateBundle", SimulateParams, results.SimulationResponse)
GET_TRANSACTION_RECEIPT = Method("seq_getTransactionReceipt", IdParams, results.ReceiptResponse)
GET_BUNDLE_RECEIPT = Method("seq_getBundleReceipt", IdParams, results.BundleReceiptResponse)
GET_BLOCK = Method("seq_getBlock", BlockParams, results.BlockResponse)
GET_BLOCKS = Method("seq_getBlocks", BlocksParams, results.BlocksResponse)
GET_STATE = Method("seq_getState", StateParams, results.StateResponse)
GET_ACCOUNT = Method("seq_getAccount", AccountParams, results.AccountResponse)
GET_PROOF: Method[ProofParams, results.ProofResponse] = Method(
    "seq_getProof", cast(Any, ProofParams), results.ProofResponse
)
STATUS = Method("seq_status", NoParams, results.StatusResponse)
VALIDATORS = Method("seq_validators", NoParams, results.ValidatorsResponse)
ROLLUPS = Method("seq_rollups", NoParams, list[results.RollupInfo])
GENESIS = Method("seq_genesis", NoParams, results.GenesisResponse)
GET_EVIDENCE = Method("seq_getEvidence", EvidenceParams, list[results.EvidenceInfo])
SUBSCRIBE = Method("seq_subscribe", SubscribeParams, type(None))
DEV_ACCOUNTS = Method("dev_accounts", NoParams, list[results.DevAccount])
DEV_GET_ENTRIES = Method("dev_getEntries", EntriesParams, results.EntriesResponse)

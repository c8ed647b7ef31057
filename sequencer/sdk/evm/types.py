"""The calls that an `EvmClient` takes, and the results that it returns."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Self, TypeAlias

from msgspec import Struct

from sequencer.api.encoding import Hex, to_hex
from sequencer.api.erc7796 import expand_evm_conditions
from sequencer.api.ethereum import Data, LogFields, Quantity
from sequencer.protocol.display import readable
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.revert import MAX_REASON_BYTES, decode_revert_reason
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    Transaction,
    get_address,
)
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import (
    compute_evm_bundle_id,
    encode_evm_item,
)
from sequencer.protocol.light.receipts import Attempt
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.encryption import EncryptedItem
from sequencer.sdk.errors import (
    ClientError,
)

Conditions: TypeAlias = Sequence[Mapping[str, Any]]
"""ERC-7796 options as JSON, each with a `chainId`, such as `[{"chainId": 901, "blockNumberMax": 70}]` (A31)."""


@readable()
@dataclass(frozen=True, slots=True)
class Call:
    """An unsigned transaction, which may be a leg of a bundle. The client fills in the fields that are None."""

    rollup: str | int
    """The rollup's name or EIP-155 chain id."""
    to: bytes
    """Empty for a contract creation."""
    data: bytes = b""
    _: KW_ONLY
    key: bytes | None = field(default=None, repr=False)
    """The sender's private key. A read or a simulation without one comes from the zero address."""
    value: int = 0
    gas: int | None = None
    nonce: int | None = None
    max_fee_per_gas: int | None = None
    """The sender pays only the base fee and the priority fee, but must be able to afford this."""
    max_priority_fee_per_gas: int = 0
    """A higher value buys priority in the mempool while the rollup is congested."""
    authorizations: tuple[Authorization, ...] = ()
    """Signed EIP-7702 authorizations. A leg of a bundle cannot have any."""

    def __post_init__(self) -> None:
        for name, conversion in (("to", "parse_ethereum_address(text)"), ("data", "bytes.fromhex(text[2:])")):
            if isinstance(getattr(self, name), str):
                raise LocalError(f"{name}: expected bytes, got text; convert it with {conversion}")

    @property
    def sender(self) -> bytes:
        if self.key is None:
            return bytes(ADDRESS_BYTES)
        return get_address(self.key)


@readable("id", "chain_ids", hidden=["transactions", "wrapper"])
@dataclass(frozen=True, slots=True)
class SignedItem:
    """A signed bundle or plain transaction."""

    transactions: tuple[Transaction, ...]
    valid_until: int = 0
    """The last block timestamp, in seconds, at which a bundle may execute. It is 0 for a plain transaction."""
    conditions: Conditions = ()
    wrapper: SignedBundle | None = None
    """Set if the sender pays for a wrapper, which may also have other legs."""

    @property
    def chain_ids(self) -> tuple[int, ...]:
        return tuple(transaction.chain_id or 0 for transaction in self.transactions)

    @property
    def hashes(self) -> tuple[bytes, ...]:
        return tuple(transaction.hash for transaction in self.transactions)

    @property
    def has_several_senders(self) -> bool:
        """Whether another signer could sign its leg again with other fees, which changes the bundle's hash (A30)."""
        return len({transaction.sender for transaction in self.transactions}) > 1

    @property
    def id(self) -> Digest:
        """The bundle hash, or the hash of a plain transaction, or the id of the sender's own wrapper."""
        if self.wrapper is not None:
            return self.wrapper.id
        if self.valid_until:
            return compute_evm_bundle_id(self.hashes)
        return self.hashes[0]

    @property
    def item_bytes(self) -> bytes:
        """The canonical bytes in which the sequencer orders this bundle or transaction."""
        if self.wrapper is not None:
            return self.wrapper.item_bytes
        raws = [transaction.raw for transaction in self.transactions]
        return encode_evm_item(raws, self.valid_until, expand_evm_conditions(self.conditions))


@readable("error")
@dataclass(frozen=True, slots=True)
class LegResult:
    """What a node reports about one executed or simulated transaction."""

    chain_id: int
    gas_used: int
    error: str | None
    """Why this leg failed, such as "execution reverted: insufficient output"."""
    output: bytes
    """The revert data. A simulation also has the return data of a successful leg."""
    gas_estimate: int
    """In a simulation, a gas limit that suffices for the signed leg."""


@readable("is_committed", "error", "reason")
@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a bundle or plain transaction, or of its simulation."""

    is_committed: bool
    reason: str
    """The abort reason, such as `NO:evm-b:REVERT@legs[1]`."""
    legs: tuple[LegResult, ...]
    """One for each Ethereum transaction."""
    item: SignedItem | None = None
    height: Height | None = None
    """The height of the sequencer's block that decided the item. Like `item`, it is None for a simulation."""
    encrypted: EncryptedItem | None = None
    """The encrypted bundle that carried `item`, with the fee that its payer paid."""
    wrapper_id: Digest | None = None
    """The id of the wrapper that carried `item`, under which its outcome is proven."""
    wrapper_fee: int | None = None
    """The fee units that this wrapper has paid."""
    earlier_attempts: tuple[Attempt, ...] = ()
    """The wrappers of the same call that have timed out and paid before it."""

    @property
    def error(self) -> str | None:
        """The failed leg with its decoded revert reason, or else the abort reason. None after a commit."""
        errors = (
            f"leg {index} on chain {leg.chain_id}: {leg.error}" for index, leg in enumerate(self.legs) if leg.error
        )
        return None if self.is_committed else next(errors, self.reason)

    def require_commit(self) -> Self:
        """Return this outcome, or raise `RevertedError` if it is an abort."""
        if self.is_committed:
            return self
        subject = "the simulation" if self.item is None else to_hex(self.item.id)
        data = next((leg.output for leg in self.legs if leg.error), b"")
        raise RevertedError(f"{subject} aborted: {self.error}", data, self)


class RevertedError(ClientError):
    """A call, transaction or bundle failed. Nothing was sent unless `outcome.item` is set."""

    reason = "reverted"

    def __init__(self, message: str, revert_data: bytes, outcome: Outcome | None = None) -> None:
        # Like geth, a node leaves a custom error out of its message for a single call.
        if revert_data and decode_revert_reason(revert_data) is None and "custom error" not in message:
            message += f": custom error {to_hex(revert_data[:MAX_REASON_BYTES])}"
        super().__init__(message)
        self.revert_data = revert_data
        self.outcome = outcome


class LegReport(Struct, rename="camel"):
    """A leg in a node's answer."""

    chain_id: Quantity
    hash: Hex | None = None
    gas_used: Quantity | None = None
    gas_estimate: Quantity | None = None
    error: str | None = None
    output: Data | None = None
    revert_data: Data | None = None
    block_number: Quantity | None = None
    logs: tuple[LogFields, ...] = ()

    def to_result(self) -> LegResult:
        output = self.revert_data or self.output or b""
        return LegResult(self.chain_id, self.gas_used or 0, self.error, output, self.gas_estimate or 0)


@readable("status", "reason")
class BundleReport(Struct, rename="camel"):
    """The result of `seq_getRawBundle` or `seq_simulateRawBundle`."""

    status: str
    legs: list[LegReport]
    reason: str | None = None
    wrapper: Hex | None = None
    """The encoded wrapper, if there is one and it is decided (A39g)."""

    def to_outcome(self) -> Outcome:
        """Return the unverified outcome of a simulation."""
        return Outcome(self.status == "committed", self.reason or "", tuple(map(LegReport.to_result, self.legs)))

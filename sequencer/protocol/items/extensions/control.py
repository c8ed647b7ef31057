"""Test controls, with which anyone can edit the state and the time of a development network's EVM rollups (A44).

A control is a system item. Its operation is `control()`, and its only entry is the encoding of a `Control`. A
control that does not fit is sent in several items, whose entries are each a `Fragment`.
"""

import enum
from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import MAX_ARRAY_LENGTH, U32, U64, WireStruct, decode, encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.chain_settings import MAX_CODE_LIMIT, BaseFee, EvmAddress, GasLimit
from sequencer.protocol.items.bundle import CONTROL, Bundle, Leg, Operation
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, check_evm_item
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address

CONTROLLER = Ed25519Signer(bytes(32))
"""The account through which nodes submit controls. Its key is public, and it has no privilege."""
MAX_MINED_BLOCKS = 256
"""The blocks that one control seals on each rollup."""
MAX_MINED_ITEMS = 16_384
MAX_MINED_ITEM_BYTES = 1 << 20
MAX_FRAGMENTS = 512
FRAGMENT_BYTES = 60 << 10
MAX_SECONDS = 2**40
"""The limit on timestamps and durations, about 35,000 years."""
BALANCE_BYTES = 30
"""Balances are set to less than 2^240 wei, so that their sums fit in 256 bits."""
L1_REFUSAL = "is not available on a network with an L1, whose ether must match the deposits; start without --l1"

_Seconds: TypeAlias = Annotated[int, Meta(ge=0, le=MAX_SECONDS)]
_Word: TypeAlias = Annotated[bytes, Meta(min_length=32, max_length=32)]


class TakeSnapshot(WireStruct, frozen=True, tag=1, tag_field="kind"):
    """Record the state and the time of all EVM rollups. `id` must be the number of earlier snapshots plus one."""

    id: U64


class RevertToSnapshot(WireStruct, frozen=True, tag=2, tag_field="kind"):
    """Return to a snapshot, and discard it and all later ones."""

    id: U64


class AccountEdit(WireStruct, frozen=True):
    """The new values of an account. None keeps a field."""

    address: EvmAddress
    balance: Annotated[bytes, Meta(min_length=BALANCE_BYTES, max_length=BALANCE_BYTES)] | None = None
    """In wei, big-endian."""
    nonce: U64 | None = None
    code: Annotated[bytes, Meta(max_length=MAX_CODE_LIMIT)] | None = None
    storage: Annotated[tuple[tuple[_Word, _Word], ...], Meta(max_length=MAX_ARRAY_LENGTH)] = ()
    """Slots and their values. The other slots stay."""


class EditAccounts(WireStruct, frozen=True, tag=3, tag_field="kind"):
    """Change accounts in the state of a rollup's latest block."""

    rollup: U32
    edits: Annotated[tuple[AccountEdit, ...], Meta(max_length=MAX_ARRAY_LENGTH)]


class IncreaseTime(WireStruct, frozen=True, tag=4, tag_field="kind"):
    """Move the clock forward."""

    seconds: _Seconds


class SetTime(WireStruct, frozen=True, tag=5, tag_field="kind"):
    """Set the clock. If `is_exact`, it stands still until the next block is sealed."""

    timestamp: _Seconds
    is_exact: bool


class Mine(WireStruct, frozen=True, tag=6, tag_field="kind"):
    """Seal empty blocks on all EVM rollups. A running clock advances by `interval` seconds before each."""

    count: Annotated[int, Meta(ge=1, le=MAX_MINED_BLOCKS)]
    interval: _Seconds = 0


class SetMining(WireStruct, frozen=True, tag=7, tag_field="kind"):
    """Say whether endpoints mine transactions at once, and after what time a block is due. 0 is never."""

    is_automatic: bool
    interval_ms: Annotated[int, Meta(ge=0, le=1_000 * MAX_SECONDS)] = 0


class Trigger(enum.IntEnum):
    """The reason for mining, which determines the rollups that seal a block."""

    AUTOMATIC = 0
    """The rollups with new transactions seal one, and so do the other members of their call groups."""
    MANUAL = 1
    """All rollups seal one."""
    INTERVAL = 2
    """All rollups seal one, in place of the one that is due next."""


class MineItems(WireStruct, frozen=True, tag=8, tag_field="kind"):
    """Run items of Ethereum transactions in this order, as the last items of the block."""

    items: Annotated[
        tuple[Annotated[bytes, Meta(max_length=MAX_MINED_ITEM_BYTES)], ...], Meta(max_length=MAX_MINED_ITEMS)
    ]
    trigger: Trigger


class SetTimestampInterval(WireStruct, frozen=True, tag=9, tag_field="kind"):
    """Make the clock advance by a fixed interval for each block instead of running. None lets it run again."""

    seconds: _Seconds | None


class EditChain(WireStruct, frozen=True, tag=10, tag_field="kind"):
    """Change a rollup's `ChainSettings` from its next block onwards. None keeps a field."""

    rollup: U32
    coinbase: EvmAddress | None = None
    gas_limit: GasLimit | None = None
    base_fee: BaseFee | None = None


class Reset(WireStruct, frozen=True, tag=11, tag_field="kind"):
    """Return all EVM rollups to block 0 and the clock to the sequencer's time, and discard all snapshots."""


class Fragment(WireStruct, frozen=True, tag=12, tag_field="kind"):
    """A piece of a control's encoding. All fragments of a control have the same `id`, and the last one applies it."""

    id: U64
    index: Annotated[int, Meta(ge=0, lt=MAX_FRAGMENTS)]
    is_last: bool
    data: Annotated[bytes, Meta(max_length=FRAGMENT_BYTES)]


Control: TypeAlias = (
    TakeSnapshot
    | RevertToSnapshot
    | EditAccounts
    | IncreaseTime
    | SetTime
    | Mine
    | SetMining
    | MineItems
    | SetTimestampInterval
    | EditChain
    | Reset
)


def split_control(control: Control, fragment_id: int) -> list[Control | Fragment]:
    """Return the entries of the items that carry a control. More than `MAX_FRAGMENTS` of them are not valid."""
    if len(data := encode(control)) <= FRAGMENT_BYTES:
        return [control]
    pieces = [data[start : start + FRAGMENT_BYTES] for start in range(0, len(data), FRAGMENT_BYTES)]
    return [Fragment(fragment_id, index, index == len(pieces) - 1, piece) for index, piece in enumerate(pieces)]


def make_control_leg(payer: Address, control: Control | Fragment) -> Leg:
    """Return the only leg of a control's item."""
    return Leg(SYSTEM_NAMESPACE, payer, (), (Operation(CONTROL, ()),), None, (encode(control),))


def read_control(bundle: Bundle) -> Control | Fragment:
    """Return the control of a bundle for which `is_control` holds, or raise `DecodeError`."""
    leg = bundle.legs[0]
    if len(leg.entries) != 1 or leg.operations[0].arguments:
        raise DecodeError("item.body.legs[0]", "must have one entry and no arguments in a test control")
    control: Control | Fragment = decode(leg.entries[0], Control | Fragment, "item.body.legs[0].entries[0]")
    return control


def check_control(bundle: Bundle, rules: ItemRules) -> Rejection | None:
    """Return a rejection unless the control is well-formed and the genesis admits it."""
    try:
        control = read_control(bundle)
    except DecodeError as error:
        return Rejection(Reason.MALFORMED, error.path, error.reason)
    return check_control_rules(control, rules)


def check_control_rules(control: Control | Fragment, rules: ItemRules) -> Rejection | None:
    """Return a rejection if a well-formed control does not suit this development network."""
    path = "item.body.legs[0]"
    if isinstance(control, TakeSnapshot | RevertToSnapshot | EditAccounts | Reset) and not rules.allows_state_edits:
        return Rejection(Reason.UNKNOWN_KIND, path, L1_REFUSAL)
    if isinstance(control, EditAccounts | EditChain) and control.rollup not in rules.embedded_evm_rollups:
        return Rejection(Reason.UNKNOWN_ROLLUP, f"{path}.entries[0].rollup", "must be an embedded EVM rollup")
    if isinstance(control, EditChain) and (control.gas_limit or 0) > rules.max_item_gas:
        detail = f"must set a gas limit of at most {rules.max_item_gas}; raise that with --param evm_max_item_gas=N"
        return Rejection(Reason.OVERSIZE, f"{path}.entries[0].gas_limit", detail)
    return None


def check_mined_item(item: bytes, rules: ItemRules) -> EvmBundle | Rejection:
    """Run the stateless checks of an item that a test control mines, which may be larger than others (A44e)."""
    if len(item) > MAX_MINED_ITEM_BYTES:
        return Rejection(Reason.OVERSIZE, "item", f"has {len(item)} bytes, at most {MAX_MINED_ITEM_BYTES} are allowed")
    try:
        return check_evm_item(item, rules)
    except DecodeError as error:
        return Rejection(Reason.MALFORMED, error.path, error.reason)

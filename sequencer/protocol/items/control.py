"""Test controls, with which anyone can edit the state and the time of a development network's EVM rollups (A44).

A control is a system item. Its operation is `control()`, and its only entry is the encoding of a `Control`.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import U32, U64, WireStruct, decode, encode
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, MAX_INITCODE_BYTES
from sequencer.protocol.items.bundle import CONTROL, Bundle, Leg, Operation
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address

CONTROLLER = Ed25519Signer(bytes(32))
"""The account through which nodes submit controls. Its key is public, and it has no privilege."""
MAX_MINED_BLOCKS = 256
"""The blocks that one control seals on each rollup."""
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


class EditAccount(WireStruct, frozen=True, tag=3, tag_field="kind"):
    """Change an account in the state of a rollup's latest block. None keeps a field."""

    rollup: U32
    address: Annotated[bytes, Meta(min_length=ADDRESS_BYTES, max_length=ADDRESS_BYTES)]
    balance: Annotated[bytes, Meta(min_length=BALANCE_BYTES, max_length=BALANCE_BYTES)] | None = None
    """In wei, big-endian."""
    nonce: U64 | None = None
    code: Annotated[bytes, Meta(max_length=MAX_INITCODE_BYTES)] | None = None
    storage: tuple[_Word, _Word] | None = None
    """A slot and its value."""


class IncreaseTime(WireStruct, frozen=True, tag=4, tag_field="kind"):
    """Move the clock forward."""

    seconds: _Seconds


class SetTime(WireStruct, frozen=True, tag=5, tag_field="kind"):
    """Set the clock. If `is_exact`, it stands still until the next block is sealed."""

    timestamp: _Seconds
    is_exact: bool


class Mine(WireStruct, frozen=True, tag=6, tag_field="kind"):
    """Seal empty blocks on all EVM rollups, whose timestamps are `interval` seconds apart."""

    count: Annotated[int, Meta(ge=1, le=MAX_MINED_BLOCKS)]
    interval: _Seconds = 0


class SetMining(WireStruct, frozen=True, tag=7, tag_field="kind"):
    """Say whether mempools pass on transactions at once, and after how many seconds a block is due. 0 is never."""

    is_automatic: bool
    interval: _Seconds = 0


class ReleaseTransactions(WireStruct, frozen=True, tag=8, tag_field="kind"):
    """Let the mempools pass on the transactions that they hold, although mining is not automatic."""


Control: TypeAlias = (
    TakeSnapshot | RevertToSnapshot | EditAccount | IncreaseTime | SetTime | Mine | SetMining | ReleaseTransactions
)


def make_control_leg(payer: Address, control: Control) -> Leg:
    """Return the only leg of a control's item."""
    return Leg(SYSTEM_NAMESPACE, payer, (), (Operation(CONTROL, ()),), None, (encode(control),))


def read_control(bundle: Bundle) -> Control:
    """Return the control of a bundle for which `is_control` holds, or raise `DecodeError`."""
    leg = bundle.legs[0]
    if len(leg.entries) != 1 or leg.operations[0].arguments:
        raise DecodeError("item.body.legs[0]", "must have one entry and no arguments in a test control")
    control: Control = decode(leg.entries[0], Control, "item.body.legs[0].entries[0]")
    return control


def check_control(bundle: Bundle, rules: ItemRules) -> Rejection | None:
    """Return a rejection unless the control is well-formed and the genesis admits it."""
    path = "item.body.legs[0]"
    if not rules.is_development:
        return Rejection(Reason.UNKNOWN_KIND, path, "is a test control, which only a development network admits")
    try:
        control = read_control(bundle)
    except DecodeError as error:
        return Rejection(Reason.MALFORMED, error.path, error.reason)
    if isinstance(control, TakeSnapshot | RevertToSnapshot | EditAccount) and not rules.allows_state_edits:
        return Rejection(Reason.UNKNOWN_KIND, path, L1_REFUSAL)
    if isinstance(control, EditAccount) and control.rollup not in rules.evm_rollups.values():
        return Rejection(Reason.UNKNOWN_ROLLUP, f"{path}.entries[0].rollup", "must be an embedded EVM rollup")
    return None

"""The admission of INBOX items, and the effects of inbox entries on the system state (B3-B5, B8).

`sequencer.protocol.items.inbox` lists the keys that other components read. In addition, the system state has:

    withdrawn/<hex L1 address>   the deposits of this sender that had a bad destination, in gwei
    forced/<hex bundle id>       1 while a forced bundle is undecided, so that it owes no fee after a restore
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from sequencer.execution.atomicity.outcome import BundleOutcome, ExecutionConfig
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items import inbox
from sequencer.protocol.items.assets import SYSTEM_SIZE_KEY, make_withdrawn_key
from sequencer.protocol.items.inbox import AcceptedCheckpoint, Deposit, Freeze
from sequencer.protocol.items.item import CertifiedRange
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, ReadState
from sequencer.protocol.state.journal import Journal

BAD_DESTINATION = BundleOutcome(Status.ABORT, "BAD_DESTINATION", pays_full_fee=False)


def read_inbox_position(read: ReadState) -> tuple[int, Digest]:
    """Return the number of executed entries and their hash."""
    count, inbox_hash = read(inbox.INBOX_COUNT_KEY), read(inbox.INBOX_HASH_KEY)
    return (count, inbox_hash) if isinstance(count, int) and isinstance(inbox_hash, bytes) else (0, ZERO_DIGEST)


def admit_range(system: Journal, certified: CertifiedRange, committee: Committee) -> Rejection | None:
    """Advance the inbox if a quorum of `committee` signed its next range, or else change nothing (B4)."""
    inbox_range = certified.inbox_range
    if certified.epoch != committee.epoch:
        return Rejection(Reason.STALE, "item.body.epoch", f"must be {committee.epoch}")
    indices = {validator.public_key: index for index, validator in enumerate(committee.validators)}
    signers = [indices.get(key, -1) for key in certified.signers]
    if signers != sorted(set(signers) - {-1}) or not committee.is_quorum(signers):
        return Rejection(Reason.BAD_SIGNATURE, "item.body.signers", "must be a quorum of the committee, in its order")
    if (inbox_range.first_index, inbox_range.previous_hash) != read_inbox_position(system.get):
        return Rejection(Reason.STALE, "item.body.first_index", "does not continue the executed inbox")
    deposits = (entry.gwei for entry in map(inbox.decode_entry, inbox_range.entries) if isinstance(entry, Deposit))
    deposited = system.get_amount(inbox.ETHER_DEPOSITED_KEY) + sum(deposits)
    if deposited > U64_MAX:  # The contract prevents this, but a Byzantine quorum must not be able to crash a node.
        return Rejection(Reason.RESERVE, "item.body.entries", "would raise the supply of ether above a u64")
    system.set(inbox.INBOX_COUNT_KEY, inbox_range.end_index)
    system.set(inbox.INBOX_HASH_KEY, inbox_range.inbox_hash)
    system.set(inbox.ETHER_DEPOSITED_KEY, deposited)
    return None


def record_notice(system: Journal, entry: AcceptedCheckpoint | Freeze, first_epoch: int) -> None:
    """Record what the contract has reported about itself (B3). Checkpoints below `first_epoch` are a predecessor's."""
    if isinstance(entry, Freeze):
        system.set(inbox.BRIDGE_FROZEN_KEY, 1)
    elif entry.epoch >= first_epoch:
        system.set(inbox.ANCHORED_EPOCHS_KEY, min(entry.epoch - first_epoch + 1, U64_MAX))
        system.set(inbox.ANCHORED_HEIGHT_KEY, entry.height)


def return_deposit(system: Journal, deposit: Deposit) -> None:
    """Let the sender of a deposit with a bad destination withdraw it (B5)."""
    checkpoint = system.checkpoint()
    system.add(make_withdrawn_key(deposit.sender), deposit.gwei)
    system.add(SYSTEM_SIZE_KEY, system.get_growth_since(checkpoint))


def make_forced_key(bundle_id: Digest) -> str:
    """Return the key that marks a pending bundle as forced."""
    return f"forced/{bundle_id.hex()}"


def make_forced_config(config: ExecutionConfig) -> ExecutionConfig:
    """Return the settings for forced items, which pay no fee and ignore the limits that others can exhaust (B8).

    The limits on a range bound their cost instead.
    """
    fees = {name: 0 for name in Parameters.__struct_fields__ if name.startswith("fee_")}
    limits = ("max_joint_bundles_per_rollup", "max_pending_items_per_rollup")
    parameters = structs.replace(config.parameters, **fees, **dict.fromkeys(limits, U64_MAX))
    quotas = dict.fromkeys(config.state_quotas, U64_MAX)
    return replace(config, parameters=parameters, state_quotas=quotas, is_forced=True)

"""Networks with an L1, and INBOX items that their validators have signed."""

from collections.abc import Sequence
from dataclasses import replace

from sequencer.execution.atomicity.inbox import read_inbox_position
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.extensions.inbox import Deposit, Entry, InboxRange, encode_inbox_item
from tests.support.core.execution import sign_token

L1_KEYS = [bytes([index + 1]) * 32 for index in range(4)]
L1_SENDER = b"\x51" * 20
L1 = L1Config(31_337, b"\xc0" * 20)


def add_l1(genesis: Genesis) -> Genesis:
    """Return a genesis of four validators with an L1, and without its EVM accounts, which hold unbacked ether."""
    keys = zip(genesis.validators, L1_KEYS, strict=True)
    validators = tuple(replace(validator, l1_address=get_address(key)) for validator, key in keys)
    rollups = tuple(replace(rollup, state=()) if rollup.vm == "evm" else rollup for rollup in genesis.rollups)
    return replace(genesis, validators=validators, rollups=rollups, l1=L1)


def make_l1_message(rollup: int, recipient: bytes, message: bytes) -> Deposit:
    """Return the deposit with which an `L1Messenger` at `L1_SENDER` sends a message."""
    digest = int.from_bytes(keccak(recipient.rjust(32, b"\0") + message))
    return Deposit(L1_SENDER, rollup, (digest | 1 << 255).to_bytes(32), gwei=1)


def make_next_range(engine: ExecutionEngine, *entries: Entry) -> InboxRange:
    """Return the range that continues the engine's inbox."""
    return InboxRange(*read_inbox_position(engine.state.system.get), tuple(entry.to_bytes() for entry in entries))


def certify_range(
    genesis: Genesis, inbox_range: InboxRange, signers: Sequence[int] = (0, 1, 2), epoch: int = 0
) -> bytes:
    """Return an INBOX item with the fake signatures of `sign_token`."""
    message = inbox_range.compute_signing_bytes(genesis.network_id, epoch)
    keys = [genesis.validators[signer].public_key for signer in signers]
    return encode_inbox_item(inbox_range, epoch, [(key, sign_token(key, message)) for key in keys])

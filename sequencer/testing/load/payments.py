"""Marked bundles of Ethereum transactions, which `sequencer load` and the chaos checker send.

A bundle pays the same new address on each of its rollups. Its marker is the account that the payment creates. Within
a call group, a bundle can instead have legs on one rollup only, which create the same contract on each.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import structs

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import SignedItem, add_plaintext_marker, bind_and_sign
from sequencer.testing.devnet.genesis.evm_genesis import FAUCET_INDEX

NO_EXPIRY = 2**40
EVM_GAS = 60_000
CREATION_GAS = 120_000
MAX_FEE_PER_GAS = 4 * MIN_BASE_FEE
"""Load is signed without asking a node, and waits while the base fee is higher. Small balances must cover this fee."""
SENDERS = range(1, FAUCET_INDEX)
"""The indices of the mnemonic's accounts that pay. Account 0 is left to the user."""


def sign_payments(
    genesis: Genesis,
    nonces: Mapping[tuple[bytes, int | None], int],
    key: bytes,
    rollups: Sequence[Rollup],
    recipient: bytes,
    wei: int,
    must_abort: bool,
    encrypted: BundleHeader | None = None,
) -> SignedItem:
    """Sign a payment on each rollup. `nonces` has the next nonce for each (private key, chain id).

    With `must_abort`, a further leg fails after the payments, so that they have to be undone.
    """
    return _sign_legs(genesis, nonces, key, make_payments(rollups, recipient, wei), must_abort, encrypted)


def make_payments(rollups: Sequence[Rollup], recipient: bytes, wei: int) -> list[Transaction]:
    """Return a payment on each rollup, without its sender, nonce and fee."""
    return [Transaction(chain_id=rollup.chain_id, gas=EVM_GAS, to=recipient, value=wei) for rollup in rollups]


def complete_legs(
    nonces: Mapping[tuple[bytes, int | None], int], key: bytes, drafts: Sequence[Transaction], must_abort: bool
) -> list[Transaction]:
    """Add the senders, nonces and fees, and with `must_abort` a last leg that fails."""
    if must_abort:  # The mailbox rejects payments.
        drafts = [*drafts, Transaction(chain_id=drafts[-1].chain_id, gas=EVM_GAS, to=MAILBOX_ADDRESS, value=1)]
    legs: list[Transaction] = []
    for draft in drafts:
        nonce = nonces[key, draft.chain_id] + sum(leg.chain_id == draft.chain_id for leg in legs)
        legs.append(structs.replace(draft, sender=get_address(key), nonce=nonce, max_fee_per_gas=MAX_FEE_PER_GAS))
    return legs


def sign_creations(
    genesis: Genesis,
    nonces: Mapping[tuple[bytes, int | None], int],
    key: bytes,
    rollups: Sequence[Rollup],
    salt: bytes,
    must_abort: bool,
    encrypted: BundleHeader | None = None,
) -> SignedItem:
    """Like `sign_payments`, but create an empty contract with CREATE2 on each rollup, by calls from the first (A45)."""
    calls = [encode_call("call(uint256,address,bytes)", each.chain_id, CREATE2_DEPLOYER, salt) for each in rollups[1:]]
    legs = [
        Transaction(chain_id=rollups[0].chain_id, gas=CREATION_GAS, to=to, data=data)
        for to, data in ((CREATE2_DEPLOYER, salt), *((CALLS_ADDRESS, call) for call in calls))
    ]
    return _sign_legs(genesis, nonces, key, legs, must_abort, encrypted)


def _sign_legs(
    genesis: Genesis,
    nonces: Mapping[tuple[bytes, int | None], int],
    key: bytes,
    drafts: Sequence[Transaction],
    must_abort: bool,
    encrypted: BundleHeader | None,
) -> SignedItem:
    legs = complete_legs(nonces, key, drafts, must_abort)
    if encrypted is not None:
        legs = [add_plaintext_marker(leg, encrypted) for leg in legs]
    return bind_and_sign(genesis.chain_id, legs, [key] * len(legs), NO_EXPIRY)

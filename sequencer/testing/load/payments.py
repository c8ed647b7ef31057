"""Marked bundles of Ethereum transactions, which `sequencer load` and the chaos checker send.

A bundle pays the same new address on each of its rollups. Its marker is the account that the payment creates.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, get_address
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.sdk.evm import SignedItem, add_plaintext_marker, bind_and_sign
from sequencer.testing.devnet.genesis.evm_genesis import FAUCET_INDEX
from sequencer.vm.evm.mailbox import MAILBOX_ADDRESS

NO_EXPIRY = 2**40
EVM_GAS = 60_000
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
    payments = [(rollup, recipient) for rollup in rollups]
    if must_abort:
        payments.append((rollups[-1], MAILBOX_ADDRESS))  # The mailbox rejects payments.
    legs: list[Transaction] = []
    for rollup, to in payments:
        legs.append(
            Transaction(
                chain_id=rollup.chain_id,
                sender=get_address(key),
                nonce=nonces[key, rollup.chain_id] + sum(leg.chain_id == rollup.chain_id for leg in legs),
                max_fee_per_gas=MAX_FEE_PER_GAS,
                gas=EVM_GAS,
                to=to,
                value=wei,
            )
        )
    if encrypted is not None:
        legs = [add_plaintext_marker(leg, encrypted) for leg in legs]
    return bind_and_sign(genesis.chain_id, legs, [key] * len(legs), NO_EXPIRY)

"""Sign any legs without a node, as the kind of item that their rollups need."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

from msgspec import structs

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.bundle import BundleHeader, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, EvmTerms, encode_evm_item
from sequencer.protocol.items.extensions.wrapper import make_plain_leg
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.builder import Account, BundleBuilder, sign_bundle
from sequencer.sdk.evm import EvmClient, add_payer_marker, bind_and_sign
from sequencer.sdk.evm.wrappers import draft_wrapper
from sequencer.testing.devnet.traffic.legs import Draft

NO_EXPIRY = 2**40
"""An expiry that no run reaches.

Transactions may be signed before a run starts, so their validity window must outlast it.
"""
MAX_FEE_PER_GAS = 4 * MIN_BASE_FEE
"""The default fee cap in wei. A transaction waits while the base fee is higher. Small balances must cover this fee."""


class TrafficPayer(NamedTuple):
    """An account and the next sequence number of one of its nonce keys."""

    account: Account
    nonce_key: int
    sequence: int

    def advance(self) -> TrafficPayer:
        return self._replace(sequence=self.sequence + 1)


class TrafficItem(NamedTuple):
    """An item and the Ethereum transactions in it."""

    item: SignedBundle | EvmBundle
    transactions: tuple[Transaction, ...] = ()


class EthereumSender:
    """An Ethereum key and its next nonce for each chain id."""

    def __init__(self, key: bytes, max_fee_per_gas: int = MAX_FEE_PER_GAS) -> None:
        self.key = key
        self.address = get_address(key)
        self._max_fee = max_fee_per_gas
        self.nonces = Counter[int | None]()

    async def synchronize(self, client: EvmClient, rollups: Iterable[Rollup]) -> None:
        """Read the nonces and the fees of the Ethereum rollups among these, or raise `ClientError`."""
        for rollup in rollups:
            if rollup.chain_id:
                self.nonces[rollup.chain_id] = await client.get_nonce(rollup.name, self.address)
                self._max_fee = max(self._max_fee, await client.suggest_max_fee(rollup.name))

    def complete(self, draft: Transaction, earlier: int = 0) -> Transaction:
        """Add the sender, the fee, and the nonce that follows `earlier` legs on the same chain."""
        nonce = self.nonces[draft.chain_id] + earlier
        return structs.replace(draft, sender=self.address, nonce=nonce, max_fee_per_gas=self._max_fee)

    def sign_plain(self, draft: Transaction) -> Transaction:
        """Sign a transaction that is in no bundle, and use up its nonce."""
        signed = sign_transaction(self.complete(draft), self.key)
        self.nonces[draft.chain_id] += 1
        return signed

    def record(self, signed: TrafficItem, is_committed: bool) -> None:
        """Use up the nonces of a bundle that has run. A wrapper that aborts uses none (A36)."""
        if is_committed or isinstance(signed.item, EvmBundle):
            self.nonces.update(transaction.chain_id for transaction in signed.transactions)


class TrafficSigner:
    """Signs items that are valid from `height`."""

    def __init__(self, genesis: Genesis, height: Height = 0) -> None:
        self._genesis = genesis
        self._window = (height, NO_EXPIRY)

    def make_header(self, payer: TrafficPayer) -> BundleHeader:
        """Return the header of the payer's next encrypted bundle."""
        return BundleHeader(
            self._genesis.network_id, payer.account.address, payer.nonce_key, payer.sequence, *self._window
        )

    def sign(
        self,
        drafts: Sequence[Draft],
        payer: TrafficPayer,
        sender: EthereumSender | None = None,
        cosigners: Sequence[Account] = (),
        is_encrypted: bool = False,
        dependencies: Sequence[Digest] = (),
        no_wait: bool = False,
    ) -> TrafficItem:
        """Sign the legs as a bundle, an EVM bundle (A30) or a wrapper (A36).

        Args:
            drafts: The legs in order.
            payer: Pays for the item, unless all legs are on embedded EVM rollups.
            sender: Signs the Ethereum legs. The caller passes the outcome to its `record`.
            cosigners: The other accounts that the legs name.
            is_encrypted: Whether the item will be the plaintext of the payer's next encrypted bundle (H5).
            dependencies: The items that must commit first. An EVM bundle cannot have any.
            no_wait: Whether a bundle without Ethereum legs aborts instead of waiting (A26).
        """
        genesis = self._genesis
        account, nonce_key, sequence = payer
        first, last = self._window
        builder = BundleBuilder(genesis)
        for dependency in dependencies:
            builder.add_dependency(dependency)
        if len(legs := [draft for draft in drafts if isinstance(draft, Leg)]) == len(drafts):
            builder.add_legs(legs)
            bundle = builder.build(account, sequence, first, nonce_key=nonce_key, valid_until=last, no_wait=no_wait)
            return TrafficItem(sign_bundle(bundle, [account, *cosigners]))
        assert sender is not None
        assert not no_wait
        parts: list[Transaction | BundleBuilder] = [builder]
        transactions = list[Transaction]()
        for draft in drafts:
            if isinstance(draft, Leg):
                parts.append(BundleBuilder(genesis).add_legs([draft]))
            else:
                earlier = sum(transaction.chain_id == draft.chain_id for transaction in transactions)
                transactions.append(sender.complete(draft, earlier))
                parts.append(transactions[-1])
        keys = [sender.key] * len(transactions)
        embedded = genesis.item_rules.embedded_evm_by_chain_id
        if legs or any(transaction.chain_id not in embedded for transaction in transactions):
            wrapper = draft_wrapper(
                genesis=genesis,
                payer=account.address,
                parts=parts,
                keys=keys,
                valid_until=NO_EXPIRY,
                messages=(),
                header=self.make_header(payer),
            )
            bundle = replace(wrapper.build(sequence, first, nonce_key), valid_until=last)
            return TrafficItem(sign_bundle(bundle, [account, *cosigners]), wrapper.item.transactions)
        assert not dependencies
        if is_encrypted:
            transactions = [add_payer_marker(transaction, self.make_header(payer)) for transaction in transactions]
        bound = bind_and_sign(genesis.network_id, transactions, keys, NO_EXPIRY)
        rollups = tuple(embedded[transaction.chain_id or 0] for transaction in transactions)
        item = EvmBundle(bound.transactions, rollups, EvmTerms(valid_until=NO_EXPIRY), bound.item_bytes)
        return TrafficItem(item, bound.transactions)

    def wrap_plain(self, rollup: Rollup, transactions: Sequence[Transaction], payer: TrafficPayer) -> SignedBundle:
        """Return the plain wrapper that publishes signed transactions on an external Ethereum rollup (A36)."""
        account, nonce_key, sequence = payer
        legs = (make_plain_leg(rollup.id, transactions, account.address),)
        first, last = self._window
        builder = BundleBuilder(self._genesis).add_legs(legs)
        bundle = builder.build(account, sequence, first, nonce_key=nonce_key, valid_until=last, no_verdict=True)
        return sign_bundle(bundle, [account])


def make_plain_item(rollup: Rollup, transaction: Transaction) -> EvmBundle:
    """Return a signed transaction on an embedded EVM rollup as an item."""
    return EvmBundle((transaction,), (rollup.id,), EvmTerms(), encode_evm_item([transaction.raw]))

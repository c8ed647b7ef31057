"""Transfer ether between an attested Ethereum rollup and the escrow chain, which holds its deposits (A57)."""

import secrets
from dataclasses import dataclass
from functools import partial
from typing import Self

import anyio

from sequencer.api.encoding import to_hex
from sequencer.api.errors import NO_PAYER_REASON, ErrorCode
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.binding import MARKER_GAS
from sequencer.protocol.ethereum.state import make_storage_key, read_account, read_storage, sum_balances
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.ethereum.vault import (
    ESCROW_CHAIN_SLOT,
    LOCK_SIGNATURE,
    RELEASE_SIGNATURE,
    VAULT_ADDRESS,
    compute_backing_slot,
    compute_transfer_slot,
)
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge.l1 import L1Error, Poller
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ClientError, ResponseError
from sequencer.sdk.evm import Call, EvmClient, SignedItem
from sequencer.sdk.faucet import fund_devnet_payer, require_devnet_payer
from sequencer.sdk.sending.journal import PaymentJournal, Signed

LEG_GAS = 150_000
"""The gas limit of both legs. They run no code of the recipient, so their cost is bounded."""
GAS_ALLOWANCE_GWEI = 1_000_000
"""The least that a deposit adds for the gas of both legs. The unspent part stays in the sender's accounts."""
RETRY_SECONDS = 15.0
"""A transfer is retried for this long, because the bundle of an interrupted call may still hold its nonces."""


def find_escrow_chain(genesis: Genesis) -> Rollup | None:
    """Return the rollup that holds the deposits of attested Ethereum rollups, or None if the network has no vaults."""
    chain_id = read_storage(dict(genesis.ethereum_state), VAULT_ADDRESS, ESCROW_CHAIN_SLOT)
    return next((rollup for rollup in genesis.rollups if chain_id and rollup.chain_id == chain_id), None)


def list_backed_rollups(genesis: Genesis) -> list[Rollup]:
    """Return the attested Ethereum rollups whose initial ether is all either in their vault or backed by deposits."""
    escrow = find_escrow_chain(genesis)
    if escrow is None:
        return []
    backed = []
    for rollup in genesis.rollups:
        if rollup.has_vault:
            vault_wei = read_account(dict(rollup.state), VAULT_ADDRESS).balance
            if vault_wei and sum_balances(rollup.state) - vault_wei <= read_initial_backing(escrow, rollup):
                backed.append(rollup)
    return backed


def read_initial_backing(escrow: Rollup, rollup: Rollup) -> int:
    """Return the wei that back a rollup in the genesis. Only a devnet has any, for its funded accounts."""
    return read_storage(dict(escrow.state), VAULT_ADDRESS, compute_backing_slot(rollup.chain_id))


@dataclass(frozen=True, slots=True)
class _Transfer:
    id: Digest
    source: Rollup
    destination: Rollup
    recipient: bytes
    gwei: int


class VaultClient:
    """Sends the transfers of one rollup in wrappers for which `payer` pays. A devnet has a default payer.

    The escrow chain accepts each id of a sender once. A transfer whose outcome is unknown is therefore signed again.
    """

    def __init__(
        self, client: Client, rollup: Rollup, escrow: Rollup, journal: PaymentJournal, payer: Account | None
    ) -> None:
        self.rollup = rollup
        self.escrow = escrow
        self._client = client
        self._evm = EvmClient(client)
        self._journal = journal
        self._payer = payer

    @classmethod
    def for_rollup(cls, client: Client, rollup: Rollup, journal: PaymentJournal, payer: Account | None = None) -> Self:
        """Return the client of an attested Ethereum rollup, or raise `LocalError` if it cannot hold L1 ether."""
        escrow = find_escrow_chain(client.genesis)
        if escrow is None:
            problem = (
                f"{rollup.name} has no bridge, because the genesis has no embedded EVM rollup to hold its deposits"
            )
            raise LocalError(f"rollup: {problem}; create a network with NAME:evm in --rollups", check="rollup.bridge")
        if rollup not in list_backed_rollups(client.genesis):
            problem = f"{rollup.name} has no bridge, because it started with ether that could drain the deposits"
            raise LocalError(f"rollup: {problem}; use one without --fund or --alloc", check="rollup.bridge")
        return cls(client, rollup, escrow, journal, payer)

    async def check_route(self) -> None:
        """Raise `LocalError` if none of the client's nodes executes the rollup or relays to an executor.

        Raise `RejectedError` if nobody would pay for the wrapper.
        """
        if self._payer is None:
            await require_devnet_payer(self._client)
        try:
            await self._evm.get_balance(self.rollup.name, VAULT_ADDRESS)
        except ResponseError as error:
            if error.code != ErrorCode.NOT_EXECUTED:
                raise
            raise LocalError(f"--rpc: this node does not serve {self.rollup.name}; pass an executor's URL") from None

    async def estimate_allowance(self) -> int:
        """Return the gwei that a deposit adds for gas. It leaves room for fees that rise until the L1 is final."""
        wei = 0
        for rollup in (self.escrow, self.rollup):
            max_fee, _ = await self._suggest_fees(rollup)
            wei += LEG_GAS * max_fee
        return max(GAS_ALLOWANCE_GWEI, 3 * wei // (2 * WEI_PER_GWEI))

    async def _suggest_fees(self, rollup: Rollup) -> tuple[int, int]:
        return await self._evm.suggest_fees(rollup.name, has_payer=True)

    async def deposit(self, key: bytes, recipient: bytes, gwei: int, entry_id: Digest) -> Height:
        """Pass on the ether that an inbox entry has credited on the escrow chain, and return a height after that."""
        transfer = _Transfer(entry_id, source=self.escrow, destination=self.rollup, recipient=recipient, gwei=gwei)
        return await self._complete(transfer, key, f"vault/{entry_id.hex()}")

    async def withdraw(self, key: bytes, payee: bytes, gwei: int, action: str) -> Height:
        """Withdraw to an L1 address unless this action of the journal has done so, and return a height after that."""
        earlier = self._journal.get(action)
        if not earlier:
            if not gwei or not any(payee):
                raise LocalError("a withdrawal needs a positive amount, and a payee other than the zero address")
            await self.check_route()
        transfer_id = earlier[0] if earlier else secrets.token_bytes(32)
        transfer = _Transfer(transfer_id, source=self.rollup, destination=self.escrow, recipient=payee, gwei=gwei)
        return await self._complete(transfer, key, action)

    async def _complete(self, transfer: _Transfer, key: bytes, action: str) -> Height:
        """Send bundles until the escrow chain proves the transfer.

        The action stays in the journal after any failure, because a bundle whose outcome is unknown can still run.
        """
        record_key = make_storage_key(VAULT_ADDRESS, compute_transfer_slot(get_address(key), transfer.id))
        deadline = anyio.current_time() + RETRY_SECONDS
        poller = Poller()
        while True:
            record = await self._client.get_state_proof("state", rollup=self.escrow.name, key=record_key)
            if record.value:
                return record.height
            try:
                item = await self._sign(transfer, key)
                self._journal.replace(action, Signed(item.id, transfer.id))
                await self._evm.submit(item)
                (await self._evm.wait(item)).require_commit()
            except ClientError as error:
                if isinstance(error, ResponseError) and error.data.get("reason") == NO_PAYER_REASON:
                    raise
                if not self._journal.get(action) or anyio.current_time() > deadline:
                    raise
                await poller.sleep()

    async def _sign(self, transfer: _Transfer, key: bytes) -> SignedItem:
        sender = get_address(key)
        source = transfer.source
        destination = transfer.destination
        lock_fee, lock_tip = await self._suggest_fees(source)
        release_fee, release_tip = await self._suggest_fees(destination)
        advance = max(0, LEG_GAS * release_fee - await self._evm.get_balance(destination.name, sender))
        value = transfer.gwei * WEI_PER_GWEI + advance
        needed = value + LEG_GAS * lock_fee
        if (balance := await self._evm.get_balance(source.name, sender)) < needed:
            problem = f"{to_hex(sender)} has {balance} wei on {source.name}, but needs {needed} wei, including gas"
            if source is self.rollup:
                remedy = "withdraw less"
            else:
                remedy = "wait for lower fees, or deposit the difference there"
            raise L1Error(f"{problem}; {remedy}", "insufficient_funds")
        lock = encode_call(LOCK_SIGNATURE, advance, destination.chain_id, transfer.recipient, transfer.id)
        release = encode_call(RELEASE_SIGNATURE, advance, source.chain_id, transfer.recipient, transfer.id)
        # The payer's marker is added to the gas limit, and the advance must cover it too.
        call_vault = partial(Call, to=VAULT_ADDRESS, key=key, gas=LEG_GAS - MARKER_GAS)
        calls = [
            call_vault(
                source.name, data=lock, value=value, max_fee_per_gas=lock_fee, max_priority_fee_per_gas=lock_tip
            ),
            call_vault(
                destination.name, data=release, max_fee_per_gas=release_fee, max_priority_fee_per_gas=release_tip
            ),
        ]
        return await self._evm.sign_wrapper(calls, self._payer or await fund_devnet_payer(self._client, sender))

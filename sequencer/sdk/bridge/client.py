"""Operations that involve both a network and its settlement contract."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Self, TypeAlias

import anyio

from sequencer.api.errors import describe_rejection, explain_abort
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, get_address
from sequencer.protocol.items.bundle import MAX_CHANNEL
from sequencer.protocol.items.inbox import FORCED_ONLY_HEIGHT, ForcedItem, compute_entry_id
from sequencer.protocol.items.item import check_forced_item, compute_item_id
from sequencer.protocol.items.outcome import Rejection, Status
from sequencer.protocol.light import VerifiedReceipt
from sequencer.protocol.primitives import SYSTEM_NAME, Address, Digest, Epoch, Height
from sequencer.protocol.results.claims import EXIT_PREFIX, ClaimKind, ClaimProof
from sequencer.sdk.bridge.contract import InboxRecord, SettlementContract
from sequencer.sdk.bridge.l1 import POLL_SECONDS, L1Client, L1Error
from sequencer.sdk.builder import Account, BundleBuilder, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ClientError, RejectedError, ResponseError, UnreachableError
from sequencer.sdk.evm import EvmClient
from sequencer.vm.registry import has_balances

DEFAULT_WAIT_SECONDS = 60.0
MAX_PAYMENT_ATTEMPTS = 10

ClaimSource: TypeAlias = Callable[[Epoch, bytes], Awaitable[Sequence[ClaimProof]]]
"""Returns the claims of an L1 address at the end of an epoch. It needs no trust, because the contract checks them."""


class Bridge:
    """Deposits, withdraws and forces items. Amounts are in gwei.

    A `key` is the secp256k1 private key of the L1 account that sends the transaction and pays for its gas.
    """

    def __init__(self, client: Client, contract: SettlementContract) -> None:
        self.client = client
        self.contract = contract

    @classmethod
    async def connect(cls, client: Client, l1: L1Client) -> Self:
        """Check and bind the contract that the client's genesis names."""
        return cls(client, await SettlementContract.connect(l1, client.genesis.l1))

    async def deposit(self, key: bytes, rollup: str, recipient: Account | bytes, gwei: int) -> InboxRecord:
        """Send ether to a rollup (B5). Pass the result to `wait_for_entry`.

        An `Account` without an exit address first registers the sender's, so that it can exit if the network dies. The
        ether of a plain address without one would go to the rollup's recovery address instead.

        Raises:
            LocalError: The rollup cannot credit such an address.
        """
        target = self._get_rollup(rollup)
        address = recipient.address if isinstance(recipient, Account) else recipient
        if len(address) != (size := ADDRESS_BYTES if target.is_embedded_evm else 32):
            raise LocalError(f"recipient: an address on {rollup} has {size} bytes, not {len(address)}")
        if isinstance(recipient, Account) and await self.get_exit(address) is None:
            await self.set_exit(key, recipient, get_address(key))
        return await self.contract.deposit(key, target.id, address, gwei)

    async def get_exit(self, address: Address) -> bytes | None:
        """Return the proven exit address of an account, if it has one."""
        state = await self.client.get_state_proof("state", rollup=SYSTEM_NAME, key=EXIT_PREFIX + address.hex())
        return state.value if isinstance(state.value, bytes) else None

    async def set_exit(self, key: bytes, account: Account, payee: bytes) -> None:
        """Register an account's exit address. An account without a fee balance does so through the L1."""
        builder = BundleBuilder(self.client.genesis).add_exit_address(account, payee)
        try:
            _require_commit(await self.client.transact(builder, account))
        except RejectedError as error:
            if error.reason != "UNFUNDED":
                raise
            # On the last channel, the account's ordinary transactions do not take its sequence number meanwhile.
            await self.force_bundle(key, builder, account, channel=MAX_CHANNEL)

    async def force(self, key: bytes, item: bytes) -> InboxRecord:
        """Queue a signed item on the L1 (B8). Raise `LocalError` before paying if the network would ignore it."""
        checked = check_forced_item(item, self.client.genesis.item_rules, verify_ed25519)
        if isinstance(checked, Rejection):
            problem = describe_rejection(checked.reason.value, checked.path, checked.detail)
            raise LocalError(f"the item cannot be forced: {problem}")
        return await self.contract.force(key, item)

    async def force_bundle(
        self, key: bytes, builder: BundleBuilder, payer: Account, signers: Sequence[Account] = (), *, channel: int = 0
    ) -> InboxRecord:
        """Sign a bundle that never expires and that only the inbox can deliver, and force it.

        The payer must send nothing else on `channel` until the bundle has run.
        """
        sequence = (await self.client.get_account(payer.address)).pending_sequences[channel]
        bundle = builder.build(payer, sequence, FORCED_ONLY_HEIGHT, valid_until=FORCED_ONLY_HEIGHT, channel=channel)
        return await self.force(key, sign_bundle(bundle, [payer, *signers]).item_bytes)

    def get_entry_id(self, record: InboxRecord) -> Digest:
        """Return the id of the receipt of a deposit or a forced item."""
        if isinstance(entry := record.entry, ForcedItem):
            rules = self.client.genesis.item_rules
            return compute_item_id(entry.item, check_forced_item(entry.item, rules, verify_ed25519))
        return compute_entry_id(*record)

    async def wait_for_entry(self, record: InboxRecord, seconds: float = DEFAULT_WAIT_SECONDS) -> VerifiedReceipt:
        """Return the verified receipt of a deposit or a forced item, which runs once its L1 block is finalized."""
        return await self.client.wait_for_final(self.get_entry_id(record), seconds)

    async def start_withdrawal(self, owner: Account | bytes, rollup: str, payee: bytes, gwei: int) -> Height:
        """Withdraw on a rollup, and return the height to pass to `wait_until_anchored` (B6).

        On an EVM rollup, `owner` is a secp256k1 private key.
        """
        target = self._get_rollup(rollup)
        if isinstance(owner, Account) == target.is_embedded_evm:
            needed = "a secp256k1 key" if target.is_embedded_evm else "an Ed25519 account"
            raise LocalError(f"owner: a withdrawal from {rollup} needs {needed}")
        if isinstance(owner, Account):
            return _require_commit(await self.client.withdraw(owner, rollup, payee, gwei)).decided_height
        return (await EvmClient(self.client).withdraw(rollup, gwei, key=owner, payee=payee)).height or 0

    async def wait_until_anchored(self, height: Height, seconds: float = DEFAULT_WAIT_SECONDS) -> None:
        """Wait until the contract has a checkpoint at or above `height`. Raise `L1Error` if time runs out."""
        with anyio.move_on_after(seconds):
            while True:
                with suppress(UnreachableError):
                    is_frozen = await self.contract.read("isFrozen()(bool)")
                    if await self.contract.read("anchoredHeight()(uint64)") >= height:
                        return
                    if is_frozen:
                        raise L1Error(f"the contract froze before height {height}; exit instead", "Frozen")
                await anyio.sleep(POLL_SECONDS)
        raise L1Error(f"height {height} is not anchored after {seconds:g} s; is a relayer running?", "not_anchored")

    async def collect(self, key: bytes, payee: bytes) -> int:
        """Call `collect_claims` with proofs from the client's nodes."""
        return await collect_claims(self.contract, key, payee, self._fetch_claims)

    async def _fetch_claims(self, epoch: Epoch, payee: bytes) -> list[ClaimProof]:
        """Ask the first node that has the epoch. It need not reach any validator."""
        for _ in self.client.endpoints[1:]:
            with suppress(ResponseError):
                return await self.client.get_claims(payee, epoch)
            self.client.switch_endpoint()
        return await self.client.get_claims(payee, epoch)

    def _get_rollup(self, name: str) -> Rollup:
        rollup = self.client.genesis.get_rollup_by_name(name)
        if rollup.kind is not RollupKind.EMBEDDED or not (rollup.is_embedded_evm or has_balances(rollup)):
            raise LocalError(f"rollup: {name} has no bridge; choose an embedded rollup that has balances or an EVM")
        return rollup


async def collect_claims(contract: SettlementContract, key: bytes, payee: bytes, source: ClaimSource) -> int:
    """Have the contract pay everything that `payee` can claim now, and return the gwei that this call collected.

    That is its anchored withdrawals (B6). After a freeze it is also its other claims and its waiting deposits (B10).
    """
    collected, is_frozen = 0, await contract.read("isFrozen()(bool)")
    for deposit in await contract.list_refundable(payee) if is_frozen else ():
        collected += await contract.refund(key, deposit)
    for attempts_left in reversed(range(MAX_PAYMENT_ATTEMPTS)):
        epochs = await contract.read("anchoredEpochs()(uint64)")
        try:
            for proof in await source(epochs - 1, payee) if epochs else ():
                is_payable = is_frozen or proof.claim.kind is ClaimKind.WITHDRAWAL
                if is_payable and proof.claim.payee == payee and await contract.get_unpaid(proof.claim):
                    collected += await (contract.exit if is_frozen else contract.withdraw)(key, proof)
            break
        except L1Error:
            # A new checkpoint invalidates the paths, also of a transaction that is already on its way.
            if not attempts_left or await contract.read("anchoredEpochs()(uint64)") == epochs:
                raise
    return collected


def _require_commit(receipt: VerifiedReceipt) -> VerifiedReceipt:
    if receipt.status is not Status.COMMIT:
        raise ClientError(f"transaction 0x{receipt.bundle_id.hex()} aborted: {explain_abort(receipt.reason)}")
    return receipt

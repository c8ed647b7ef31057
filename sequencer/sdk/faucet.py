"""The devnet faucet, which funds any address with ordinary transactions from the devnet account `faucet`.

Only devnet nodes publish that account's key. Independent callers share the account, so each picks a random sequence
nonce key and signs again if another caller took its sequence number.
"""

import random

import anyio

from sequencer.api.errors import NO_PAYER_REASON, ErrorCode, explain_abort
from sequencer.api.results.state import AccountResponse
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.primitives import Address
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_next
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Backoff
from sequencer.sdk.errors import ClientError, DroppedError, RejectedError, ResponseError
from sequencer.sdk.sending.journal import JournalEntry, PaymentJournal

FAUCET_ACCOUNT = "faucet"
FEE_AMOUNT = 1_000_000_000
ASSET_AMOUNT = 1_000_000
PAYER_AMOUNT = 100 * FEE_AMOUNT
"""What the default payer of an Ethereum address gets. It covers the deposit of a bundle at raised prices too."""
MAX_ATTEMPTS = 32
_PAYER_TAG = b"sequencer devnet payer"
BUSY_MESSAGE = "too many callers are using the faucet; try again later"


class FaucetError(ClientError):
    """The network has no faucet, or a transfer from it did not commit."""

    reason = "faucet"


async def request_funds(
    client: Client,
    to: Address,
    *,
    fee_amount: int = FEE_AMOUNT,
    asset_amount: int = ASSET_AMOUNT,
    journal: PaymentJournal | None = None,
) -> dict[str, int]:
    """Fund an address, wait for finality, and return the amounts sent under the keys `fees` and `ROLLUP/ASSET`.

    An amount of 0 is skipped. Each rollup is funded separately, so earlier transfers stand if a later one fails. A
    second call with the same `journal` sends only the others.

    Raises:
        FaucetError: The network is not a devnet, or a transfer aborted.
    """
    journal = journal or PaymentJournal()
    faucet = await _fetch_account(client)
    sent = {}
    if fee_amount:
        builder = BundleBuilder(client.genesis).add_payment(faucet, to, fee_amount)
        await _send(client, faucet, builder, JournalEntry(journal, "fees"))
        sent["fees"] = fee_amount
    # External rollups come last, because their executors may be down.
    for rollup in sorted(client.genesis.rollups, key=lambda rollup: rollup.is_external):
        if asset_amount and (assets := _list_assets(rollup, faucet.address)):
            transfers = [operation("transfer", asset, to, asset_amount) for asset in assets]
            builder = BundleBuilder(client.genesis).add_leg(rollup.name, faucet, transfers)
            await _send(client, faucet, builder, JournalEntry(journal, f"assets/{rollup.name}"))
            sent |= {f"{rollup.name}/{asset}": asset_amount for asset in assets}
    return sent


async def fund_devnet_payer(client: Client, sender: bytes) -> Account:
    """Return the devnet account that pays for the wrappers of an Ethereum address, after funding it if necessary.

    Each address has its own, so that independent senders do not compete for sequence numbers.

    Raises:
        RejectedError: The network is not a devnet, so the sender has to name a payer. The reason is `NO_PAYER`.
    """
    await require_devnet_payer(client)
    payer = Account(keccak(_PAYER_TAG + sender))
    if int((await client.get_account(payer.address)).fee_balance) < PAYER_AMOUNT // 2:
        await request_funds(client, payer.address, fee_amount=PAYER_AMOUNT, asset_amount=0)
    return payer


async def require_devnet_payer(client: Client) -> None:
    """Raise like `fund_devnet_payer` unless the network has a faucet."""
    try:
        await _fetch_account(client)
    except FaucetError:
        message = (
            "a bundle with a leg on an external rollup needs a payer, and only a devnet's own nodes offer a default; "
            "name a sequencer account with fee units (`payer` in the SDK, or --payer)"
        )
        raise RejectedError(ErrorCode.SERVER_ERROR, message, {"reason": NO_PAYER_REASON}) from None


async def _fetch_account(client: Client) -> Account:
    try:
        for account in await client.get_dev_accounts():
            if account.name == FAUCET_ACCOUNT:
                return Account(account.seed)
    except ResponseError as error:
        if error.code != ErrorCode.METHOD_NOT_FOUND:
            raise
    raise FaucetError(
        "only a devnet has a public faucet; on this network, use `sequencer account pay` from a funded account, "
        "such as accounts/faucet.pem from `sequencer init`"
    )


def _list_assets(rollup: Rollup, owner: Address) -> list[str]:
    suffix = f"/{owner.hex()}"
    return [key.split("/")[1] for key, _ in rollup.state if key.endswith(suffix)]


async def _send(client: Client, faucet: Account, builder: BundleBuilder, entry: JournalEntry) -> None:
    async def sign(account: AccountResponse, nonce_key: int) -> SignedBundle:
        return sign_next(builder, client.genesis, [faucet], account, nonce_key)

    backoff = Backoff()
    for _ in range(MAX_ATTEMPTS):
        try:
            receipt = await client.resume(entry)
            if receipt is None:
                nonce_key = random.randint(0, MAX_NONCE_KEY)
                receipt = await client.transact_with(sign, faucet.address, nonce_key, entry=entry)
        except (DroppedError, RejectedError) as error:
            if error.reason not in ("replaced", Reason.SEQUENCE_USED):
                raise
            await anyio.sleep(backoff.next_delay())
            continue
        if receipt.status is not Status.COMMIT:
            raise FaucetError(
                f"the faucet's transfer 0x{receipt.bundle_id.hex()} aborted: {explain_abort(receipt.reason)}"
            )
        return
    raise FaucetError(BUSY_MESSAGE)

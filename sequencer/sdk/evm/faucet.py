"""Pay from a devnet's Ethereum faucet, whose key many callers use at once."""

import anyio

from sequencer.sdk.connection.transport import Backoff
from sequencer.sdk.errors import DroppedError, ResponseError
from sequencer.sdk.evm.client import EvmClient
from sequencer.sdk.evm.types import Call
from sequencer.sdk.faucet import BUSY_MESSAGE, MAX_ATTEMPTS, FaucetError
from sequencer.sdk.sending.journal import JournalEntry

_NONCE_ERRORS = ("nonce too low", "replacement transaction underpriced")


async def send_from_shared_key(client: EvmClient, call: Call, entry: JournalEntry) -> None:
    """Send an Ethereum transaction and wait for it, signing again whenever another caller takes its nonce."""
    backoff = Backoff()
    for _ in range(MAX_ATTEMPTS):
        try:
            outcome = await client.resume(entry) or await client.transact(await client.make_unique(call), entry=entry)
            outcome.require_commit()
            return
        except DroppedError as error:
            if error.reason != "replaced":
                raise
        except ResponseError as error:
            if not error.message.startswith(_NONCE_ERRORS):
                raise
        await anyio.sleep(backoff.next_delay())
    raise FaucetError(BUSY_MESSAGE)

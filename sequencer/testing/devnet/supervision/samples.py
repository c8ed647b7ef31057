"""The sample bundles that the dashboard's buttons send."""

import math
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

import trio

from sequencer.api import methods
from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import LocalError, SequencerError
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.evm import EvmClient, SignedItem
from sequencer.testing.devnet.accounts import HOT_ACCOUNT, SAMPLE_KEY
from sequencer.testing.devnet.tool_calls import open_tool_client
from sequencer.testing.devnet.traffic.legs import Legs, Mark, takes_one_payment
from sequencer.testing.devnet.traffic.signer import NO_EXPIRY, EthereumSender, TrafficItem, TrafficPayer, TrafficSigner

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # libp2p installs outdated trio stubs.

_NONCE_KEY = 1
"""The hot account's nonce key for samples. No other tool uses it, so a sample does not disturb a run."""
MAX_OPEN_SAMPLES = 16
"""How many samples can await their outcomes."""


def _is_embedded(group: Sequence[Rollup]) -> bool:
    return not any(rollup.is_external for rollup in group)


class SampleSender:
    """Sends two-leg bundles. Each button takes the groups of rollups in turn, starting with the external ones."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._counts = Counter[bool]()
        self._lock = trio.Lock()
        self._open: dict[Digest, TrafficItem] = {}
        self.unordered: dict[Digest, list[str]] = {}
        """The rollup names of the samples that are in no known block, by id, oldest first."""
        self.errors: list[str] = []
        """What has happened to each sample that has been lost since the latest one was sent."""

    def take_rollups(self, legs: Legs, should_commit: bool) -> list[Rollup]:
        """Return the rollup of each leg of a button's next bundle, and move that button on."""
        rollups = self._get_next_rollups(legs, should_commit)
        self._counts[should_commit] += 1
        return rollups

    def describe_next(self) -> dict[str, list[str]] | None:
        """Return the names of the rollups of each button's next bundle, or None if no rollup can take one."""
        try:
            legs = Legs(self._genesis)
        except LocalError:
            return None
        return {
            outcome: list(dict.fromkeys(rollup.name for rollup in self._get_next_rollups(legs, outcome == "commit")))
            for outcome in ("commit", "abort")
        }

    def _get_next_rollups(self, legs: Legs, should_commit: bool) -> list[Rollup]:
        turn, index = divmod(self._counts[should_commit], len(legs.groups))
        group = sorted(legs.groups, key=_is_embedded)[index]
        first = group[turn % len(group)]
        second = group[(turn + 1) % len(group)]
        return [first] if first is second and takes_one_payment(first) else [first, second]

    async def send(
        self, urls: Sequence[str], should_commit: bool, task_status: TaskStatus[Digest] = trio.TASK_STATUS_IGNORED
    ) -> Digest:
        """Send a bundle until it has an outcome or is lost, and return its id. The task starts once a node has it.

        Raises:
            LocalError: The network has no suitable rollup, or too many samples are open.
            ClientError: The nodes at `urls` are unreachable or refuse the bundle.
        """
        async with open_tool_client(urls) as client:
            async with self._lock:
                item, transactions = signed = await self._submit(client, should_commit)
            self._open[item.id] = signed
            task_status.started(item.id)
            try:
                if isinstance(item, SignedBundle):
                    await client.wait_and_resend(item, math.inf)
                else:
                    await EvmClient(client).wait(SignedItem(transactions, NO_EXPIRY), math.inf)
            except SequencerError as error:
                self.errors.append(f"The bundle {to_hex(item.id)[:10]} has no outcome: {error}")
            finally:
                self._open.pop(item.id, None)
                self.unordered.pop(item.id, None)
        return item.id

    async def forget_ordered(self, endpoint: Endpoint) -> None:
        """Remove the samples that a node has seen in a block from `unordered`."""
        for sample_id in list(self.unordered):
            trace = await endpoint.request(methods.GET_BUNDLE_RECEIPT, methods.IdParams(sample_id))
            if trace.ordered_at is not None:
                self.unordered.pop(sample_id, None)

    async def _submit(self, client: Client, should_commit: bool) -> TrafficItem:
        if len(self._open) >= MAX_OPEN_SAMPLES:
            raise LocalError(f"{MAX_OPEN_SAMPLES} bundles still await their outcomes; heal the devnet first")
        self.errors.clear()
        legs = Legs(self._genesis)
        sender = EthereumSender(SAMPLE_KEY)
        rollups = self.take_rollups(legs, should_commit)
        await client.fetch_genesis()  # The nodes are this process's own, so no trusting period applies.
        await sender.synchronize(evm := EvmClient(client), rollups)
        (hot,) = (Account(account.seed) for account in await client.get_dev_accounts() if account.name == HOT_ACCOUNT)
        state = await client.get_account(hot.address)
        sequence = state.pending_sequences[_NONCE_KEY]
        # The node that has answered may not have received the open samples.
        for earlier, transactions in self._open.values():
            if isinstance(earlier, SignedBundle):
                sequence = max(sequence, earlier.bundle.sequence + 1)
            else:
                sender.nonces |= Counter({each.chain_id: each.nonce + 1 for each in transactions})
        drafts = [legs.make_marked(rollup, hot.address, Mark.draw()) for rollup in rollups]
        if not should_commit:
            drafts[-1] = legs.make_failing(rollups[-1], hot.address)
        payer = TrafficPayer(hot, _NONCE_KEY, sequence)
        item, transactions = signed = TrafficSigner(client.genesis, state.height).sign(drafts, payer, sender)
        if isinstance(item, SignedBundle):
            await client.send(item)
        else:
            await evm.submit(SignedItem(transactions, NO_EXPIRY))
        self.unordered[item.id] = [rollup.name for rollup in rollups]
        return signed

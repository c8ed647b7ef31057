"""The sample bundles that the dashboard's buttons send."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.evm import EvmClient, SignedItem
from sequencer.testing.devnet.accounts import HOT_ACCOUNT, SAMPLE_KEY
from sequencer.testing.devnet.traffic.legs import Legs, Mark, takes_one_payment
from sequencer.testing.devnet.traffic.signer import NO_EXPIRY, EthereumSender, TrafficPayer, TrafficSigner

_NONCE_KEY = 1
"""The hot account's nonce key for samples. No other tool uses it, so a sample does not disturb a run."""
MAX_UNORDERED_SAMPLES = 8
"""How many of the latest samples the dashboard can show as waiting."""


def _is_embedded(group: Sequence[Rollup]) -> bool:
    return not any(rollup.is_external for rollup in group)


class SampleSender:
    """Sends two-leg bundles. Each button takes the groups of rollups in turn, starting with the external ones."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._counts = Counter[bool]()
        self.unordered: dict[Digest, list[str]] = {}
        """The rollup names of the latest samples by id, oldest first. The caller removes the ordered ones."""

    def take_rollups(self, legs: Legs, should_commit: bool) -> list[Rollup]:
        """Return the rollup of each leg of a button's next bundle."""
        turn, index = divmod(self._counts[should_commit], len(legs.groups))
        self._counts[should_commit] += 1
        group = sorted(legs.groups, key=_is_embedded)[index]
        first = group[turn % len(group)]
        second = group[(turn + 1) % len(group)]
        return [first] if first is second and takes_one_payment(first) else [first, second]

    async def send(self, urls: Sequence[str], should_commit: bool) -> Digest:
        """Submit a bundle without waiting for its outcome, and return its id.

        Raises:
            LocalError: The network has no suitable rollup.
            ClientError: The nodes at `urls` are unreachable or refuse the bundle.
        """
        legs = Legs(self._genesis)
        sender = EthereumSender(SAMPLE_KEY)
        rollups = self.take_rollups(legs, should_commit)
        async with Client(urls) as client:
            await client.fetch_genesis()  # The nodes are this process's own, so no trusting period applies.
            await sender.synchronize(evm := EvmClient(client), rollups)
            (hot,) = (
                Account(account.seed) for account in await client.get_dev_accounts() if account.name == HOT_ACCOUNT
            )
            state = await client.get_account(hot.address)
            drafts = [legs.make_marked(rollup, hot.address, Mark.draw()) for rollup in rollups]
            if not should_commit:
                drafts[-1] = legs.make_failing(rollups[-1], hot.address)
            payer = TrafficPayer(hot, _NONCE_KEY, state.pending_sequences[_NONCE_KEY])
            item, transactions = TrafficSigner(client.genesis, state.height).sign(drafts, payer, sender)
            if isinstance(item, SignedBundle):
                await client.send(item)
            else:
                await evm.submit(SignedItem(transactions, NO_EXPIRY))
        self.unordered[item.id] = [rollup.name for rollup in rollups]
        if len(self.unordered) > MAX_UNORDERED_SAMPLES:
            del self.unordered[next(iter(self.unordered))]
        return item.id

"""The sample bundles that the dashboard's buttons send."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.primitives import Digest
from sequencer.sdk.builder import Account, BundleBuilder, make_unique, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing.devnet.genesis.evm_genesis import FAUCET_INDEX
from sequencer.vm.discovery import find_standard_operations

_EXCESSIVE_AMOUNT = 10**18
_GAS_LIMIT = 100_000
_EVM_SENDER_INDEX = FAUCET_INDEX - 1
"""Users rarely send from this account, so a sample does not change the addresses of their contracts."""


class SampleSender:
    """Sends two-leg bundles, in turn to the rollups that have transfers and to the embedded EVM rollups."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._count = 0

    async def send(self, urls: Sequence[str], should_commit: bool) -> Digest:
        """Submit a bundle without waiting for its outcome, and return its id.

        Raises:
            LocalError: The network has no suitable rollup.
            ClientError: The nodes at `urls` are unreachable or refuse the bundle.
        """
        ledgers = [each.name for each in self._genesis.rollups if "transfer" in find_standard_operations(each)]
        chains = [each.name for each in self._genesis.rollups if each.is_embedded_evm]
        choices = [(send, names) for send, names in ((self._pay_gold, ledgers), (self._pay_ether, chains)) if names]
        if not choices:
            raise LocalError("a sample bundle needs a rollup with the VM transfer, amm or evm; add one to --rollups")
        send, names = choices[self._count % len(choices)]
        self._count += 1
        return await send(urls, names[0], names[-1], should_commit)

    async def _pay_gold(self, urls: Sequence[str], first: str, second: str, should_commit: bool) -> Digest:
        async with Client(urls) as client:
            await client.fetch_genesis()  # The nodes are this process's own, so no trusting period applies.
            accounts = {entry.name: Account(entry.seed, entry.name) for entry in await client.get_dev_accounts()}
            payer, recipient = accounts["dave"], accounts["carol"].address
            builder = BundleBuilder(self._genesis)
            for rollup, amount in ((first, 1), (second, 1 if should_commit else _EXCESSIVE_AMOUNT)):
                builder.add_leg(rollup, payer, [operation("transfer", "gold", recipient, amount)])
            account = await client.get_account(payer.address)
            bundle = builder.build(payer, account.pending_sequences[0], account.height)
            return (await client.send(sign_bundle(make_unique(bundle), [payer]))).id

    async def _pay_ether(self, urls: Sequence[str], first: str, second: str, should_commit: bool) -> Digest:
        key = derive_key(_EVM_SENDER_INDEX)
        # The mailbox contract reverts when it is sent ether.
        legs = ((first, get_address(key)), (second, get_address(key) if should_commit else MAILBOX_ADDRESS))
        async with EvmClient(urls) as client:
            item = await client.sign_bundle([Call(name, to, key=key, value=1, gas=_GAS_LIMIT) for name, to in legs])
            await client.submit(item)
            return item.id

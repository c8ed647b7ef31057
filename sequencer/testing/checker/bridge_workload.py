"""Deposit, withdraw and force items through the bridge SDK and the devnet's L1 provider.

The workload uses the account `hot` and a new Ethereum key. It gives up an operation that fails, because faults are
active. `SettlementAudit` judges what reached the contract, and `BackingAudit` what passed through the vault.
"""

import itertools
import secrets
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import trio

from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.sdk.bridge import Bridge, L1Client, SettlementContract
from sequencer.sdk.bridge.vault import list_backed_rollups
from sequencer.sdk.builder import Account, BundleBuilder
from sequencer.sdk.client import Client
from sequencer.sdk.evm import EvmClient
from sequencer.testing.devnet.accounts import HOT_ACCOUNT
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.devnet.tool_calls import open_tool_client
from sequencer.testing.rpc import call
from sequencer.vm.registry import has_balances

L1_BALANCE_WEI = 10**24
DEPOSIT_GWEI = 10**8
"""The amount of each deposit. It covers the gas of both withdrawals, which take at most a tenth each."""
OPERATION_SECONDS = 20.0
PAUSE_SECONDS = 0.5


class BridgeWorkload:
    """One user of the bridge. It needs the devnet's own anvil, on which it can give itself ether."""

    def __init__(self, ready: Ready, genesis: Genesis, urls: Sequence[str]) -> None:
        self._genesis = genesis
        self._urls = urls
        self._provider = ready["l1"]["provider"]
        self._key = secrets.token_bytes(32)
        self.payee = get_address(self._key)
        """The L1 address that deposits and receives the withdrawals."""
        self.last_error = ""
        (entry,) = (account for account in ready["accounts"] if account["name"] == HOT_ACCOUNT)
        self._account = Account(read_key(Path(entry["key_file"])))
        embedded = [rollup for rollup in genesis.rollups if not rollup.is_external]
        self.rollups = list_backed_rollups(genesis)
        self.rollups += [rollup for rollup in embedded if rollup.is_embedded_evm or has_balances(rollup)]
        call(ready["l1"]["rpc"], "anvil_setBalance", to_hex(self.payee), hex(L1_BALANCE_WEI))

    def run(self, draining: threading.Event, stopped: threading.Event) -> None:
        """Use the bridge on each rollup in turn until `stopped` is set. After `draining`, only collect payments."""

        async def run_until_stopped() -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._run, draining)
                while not stopped.is_set():  # noqa: ASYNC110
                    await trio.sleep(PAUSE_SECONDS)
                nursery.cancel_scope.cancel()

        trio.run(run_until_stopped)

    async def _run(self, draining: threading.Event) -> None:
        assert self._genesis.l1 is not None
        async with open_tool_client(self._urls, self._genesis) as client, L1Client(self._provider) as l1:
            bridge = Bridge(client, SettlementContract(l1, self._genesis.l1))
            for rollup in itertools.cycle(self.rollups):
                for operation in (self._deposit, self._withdraw, self._force_withdrawal):
                    if not draining.is_set():
                        await self._attempt(client, partial(operation, bridge, rollup))
                await self._attempt(client, partial(bridge.collect, self._key, self.payee))

    async def _attempt(self, client: Client, operation: Callable[[], Awaitable[object]]) -> None:
        try:
            with trio.fail_after(OPERATION_SECONDS):
                await operation()
        except (SequencerError, trio.TooSlowError) as error:
            self.last_error = repr(error)
            client.switch_endpoint()
        await trio.sleep(PAUSE_SECONDS)

    async def _deposit(self, bridge: Bridge, rollup: Rollup) -> None:
        recipient = self.payee if rollup.is_ethereum else self._account.address
        await bridge.wait_for_entry(await bridge.deposit(self._key, rollup.name, recipient, DEPOSIT_GWEI))

    async def _withdraw(self, bridge: Bridge, rollup: Rollup) -> None:
        owner = self._key if rollup.is_ethereum else self._account
        await bridge.start_withdrawal(owner, rollup.name, self.payee, _draw_gwei())

    async def _force_withdrawal(self, bridge: Bridge, rollup: Rollup) -> None:
        if rollup.has_vault:
            return  # Its withdrawal is a mixed bundle, which cannot be forced (A36).
        if await bridge.contract.read("depositFee()(uint256)") > await bridge.contract.read("BASE_PRICE()(uint256)"):
            return  # A long run would otherwise raise the contract's price without bound.
        if rollup.is_embedded_evm:
            evm = EvmClient(bridge.client)
            signed = await evm.sign_transaction(await evm.make_withdrawal(rollup.name, _draw_gwei(), key=self._key))
            record = await bridge.force(self._key, signed.item_bytes)
        else:
            builder = BundleBuilder(self._genesis).add_withdrawal(rollup.name, self._account, self.payee, _draw_gwei())
            record = await bridge.force_bundle(self._key, builder, self._account, nonce_key=MAX_NONCE_KEY)
        await bridge.wait_for_entry(record)


def _draw_gwei() -> int:
    """Return a random amount in gwei.

    Amounts differ, so that two errors are unlikely to cancel out.
    """
    return 1 + secrets.randbelow(DEPOSIT_GWEI // 10)

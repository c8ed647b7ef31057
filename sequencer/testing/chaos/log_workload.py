"""Call a contract that emits logs and sets or clears a storage slot, as an application does, through `EvmClient`.

The checker's own Ethereum transactions do neither, so they would give filters and historical reads nothing to report.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from contextlib import suppress

import trio

from sequencer.api.contracts import compute_create2_address
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.client import Client
from sequencer.sdk.evm import Call, EvmClient

CODE = bytes.fromhex("5f35805f5580335f5fa25f5260205fa0")
"""Stores the call's word in slot 0, logs the caller and the word as topics, and then logs the word as data."""
INITCODE = b"\x6f" + CODE + bytes.fromhex("5f5260106010f3")
SALT = bytes(32)
CONTRACT = compute_create2_address(SALT, INITCODE)
CALL_GAS = 100_000
WORDS = (1, 2, 0)
PAUSE_SECONDS = 1.5


class LogWorkload:
    """Two of the mnemonic's accounts, which call at the same time, so that some blocks have logs of both."""

    def __init__(self, genesis: Genesis, urls: Sequence[str], rollup: str) -> None:
        self.commits: list[tuple[int, str]] = []
        """The height and the hash of each transaction that the SDK has reported as committed."""
        self._genesis = genesis
        self._urls = urls
        self._rollup = rollup
        self._keys = [derive_key(1), derive_key(2)]  # The conformance checks spend from the first account.

    async def send(self) -> None:
        """Deploy the contract, and call it until cancelled. A call that fails is given up."""
        async with EvmClient(Client(self._urls, self._genesis)) as client:
            while not await self._deploy(client):  # noqa: ASYNC110
                await trio.sleep(PAUSE_SECONDS)
            for word in itertools.cycle(WORDS):
                async with trio.open_nursery() as nursery:
                    for key in self._keys:
                        nursery.start_soon(self._call, client, key, word)
                await trio.sleep(PAUSE_SECONDS)

    async def _deploy(self, client: EvmClient) -> bool:
        try:
            if await client.request(self._rollup, "eth_getCode", CONTRACT, "latest") == "0x":
                await client.deploy(self._rollup, INITCODE, key=self._keys[0], salt=SALT)
        except SequencerError:
            return False
        return True

    async def _call(self, client: EvmClient, key: bytes, word: int) -> None:
        with suppress(SequencerError):
            outcome = await client.transact(Call(self._rollup, CONTRACT, word.to_bytes(32), key=key, gas=CALL_GAS))
            assert outcome.item is not None
            assert outcome.height is not None
            self.commits.append((outcome.height, to_hex(outcome.item.id)))

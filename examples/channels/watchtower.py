"""Answers a dispute on behalf of a party that is offline."""

import logging

import anyio

from examples.channels.contract import Channel, ChannelStatus, SignedState, State
from sequencer.sdk import ClientError
from sequencer.sdk.evm import EvmClient

POLL_SECONDS = 0.2


class Watchtower:
    """Watches one channel. Its key only pays for gas, and can neither move funds nor start a dispute."""

    def __init__(self, evm: EvmClient, channel: Channel, key: bytes) -> None:
        self.latest = SignedState(State(version=0, balances=channel.deposits))
        self._evm = evm
        self._channel = channel
        self._key = key

    def store(self, signed: SignedState) -> None:
        """Keep a state in memory if it is the newest so far. Raise `LocalError` if it is invalid."""
        if signed.state.version > self.latest.state.version:
            self._channel.verify(signed)
            self.latest = signed

    async def step(self) -> ChannelStatus:
        """Send the latest state if a dispute has an older one. Return the status from before that."""
        status, version = await self._channel.fetch_status(self._evm)
        if status is ChannelStatus.DISPUTED and version < self.latest.state.version:
            await self._evm.transact(self._channel.make_update(self.latest, key=self._key))
        return status

    async def run(self) -> None:
        """Watch until the channel is closed. Failures of the node or of a transaction are logged and retried."""
        while True:
            try:
                if await self.step() is ChannelStatus.CLOSED:
                    return
            except ClientError as error:
                logging.getLogger(__name__).warning("channel 0x%s: %s", self._channel.id.hex(), error)
            await anyio.sleep(POLL_SECONDS)

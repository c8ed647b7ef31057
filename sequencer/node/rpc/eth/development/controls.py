"""The test controls of anvil and Hardhat. Each becomes an item of the log, so all validators apply it (A44)."""

from __future__ import annotations

import secrets

import trio

from sequencer import __version__
from sequencer.api import ethereum_controls as api
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.methods import NoParams
from sequencer.execution.atomicity.development.controller import NO_SNAPSHOT
from sequencer.execution.atomicity.development.settings import Settings, read_settings
from sequencer.node.rpc.backend import RpcBackend
from sequencer.node.rpc.eth.chain import Chain, make_error
from sequencer.node.rpc.eth.objects import Json
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.transaction import MAX_NONCE
from sequencer.protocol.items import control as controls
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.control import BALANCE_BYTES, CONTROLLER, MAX_MINED_BLOCKS, Control
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.items.outcome import ItemResult, Reason, Status

CLIENT_VERSION = f"anvil-compatible/sequencer/v{__version__}"
"""Hardhat's network helpers refuse a node whose version does not start with the name of one that they know."""
_TRANSIENT_REJECTIONS = (Reason.QUEUE_FULL, Reason.SEQUENCE_USED)


class Controls:
    """The methods, which the endpoints of all rollups share. Each returns once its effect can be read."""

    def __init__(self, node: RpcBackend) -> None:
        self._node = node
        self._lock = trio.Lock()

    @property
    def _settings(self) -> Settings:
        return read_settings(self._node.get_executed_state().get_system_value)

    async def _apply(self, chain: Chain, control: Control) -> bool:
        """Order a control after the transactions that this node has accepted, and retry until it commits.

        Return false instead for a revert to an unknown snapshot, and for a new snapshot that needs another id.
        """
        async with self._lock:
            await chain.backend.wait_until_mined()
            while (result := await self._try(chain, control)) is None or result.status is not Status.COMMIT:
                if result is not None and result.reason == NO_SNAPSHOT:
                    return False
                if isinstance(control, controls.TakeSnapshot):
                    return False
            await chain.backend.wait_until_stored()
            return True

    async def _try(self, chain: Chain, control: Control) -> ItemResult | None:
        """Submit a control once. It can lose its sequence number or its height to the control of another node."""
        payer, leg = CONTROLLER.public_key, controls.make_control_leg(CONTROLLER.public_key, control)
        sequence = chain.backend.get_pending_sequence(payer)
        valid_until = 2**62 + secrets.randbits(62)  # Equal controls from two nodes must not have the same id.
        bundle = Bundle(chain.genesis.chain_id, payer, 0, sequence, 0, valid_until, 0, (), (leg,))
        item = SignedBundle(bundle, (CONTROLLER.sign(bundle.signing_bytes),))
        (submitted,) = await self._node.submit_items((item.item_bytes,))
        if (rejection := submitted.rejection) is not None:
            if rejection.reason not in _TRANSIENT_REJECTIONS:
                raise make_error(f"this test control {rejection.detail}")
            await trio.sleep(0.05)
            return None
        await chain.backend.wait_until_executed({item.id})
        record = await self._node.get_transaction(item.id)
        return None if record is None else record.result

    async def take_snapshot(self, chain: Chain, params: NoParams) -> str:
        """Return the id of a new snapshot of all EVM rollups and their time."""
        while not await self._apply(chain, control := controls.TakeSnapshot(self._settings.snapshot_count + 1)):
            pass
        return hex(control.id)

    async def revert(self, chain: Chain, params: api.SnapshotParams) -> bool:
        """Return to a snapshot, and return whether it existed."""
        return await self._apply(chain, controls.RevertToSnapshot(params.id))

    async def increase_time(self, chain: Chain, params: api.TimeParams) -> int:
        """Return the seconds by which the clock is now ahead of the sequencer's time."""
        await self._apply(chain, controls.IncreaseTime(params.seconds))
        clock = self._settings.clock
        return (clock.value_ms - clock.set_ms) // 1_000

    async def set_time(self, chain: Chain, params: api.TimeParams) -> int:
        """Set the clock, and return the seconds by which it is ahead of the latest block."""
        await self._set_clock(chain, params.seconds, is_exact=False)
        return params.seconds - chain.head.timestamp

    async def set_next_timestamp(self, chain: Chain, params: api.TimeParams) -> None:
        await self._set_clock(chain, params.seconds, is_exact=True)

    async def _set_clock(self, chain: Chain, timestamp: int, is_exact: bool) -> None:
        if timestamp < (latest := chain.head.timestamp):
            message = f"timestamp {timestamp} is lower than the previous block's timestamp {latest}"
            raise RpcError(ErrorCode.INVALID_PARAMS, f"{message}; only evm_revert can go back in time")
        await self._apply(chain, controls.SetTime(timestamp, is_exact))

    async def mine(self, chain: Chain, params: api.MineParams) -> None:
        """Seal blocks on all rollups. The first has the transactions that wait because mining is not automatic."""
        count, interval = 1 if params.count is None else params.count, params.interval or 0
        is_first = True
        if count and not self._settings.is_automatic and (held := chain.backend.list_executable()):
            number = chain.head.number
            await self._apply(chain, controls.ReleaseTransactions())
            await chain.backend.wait_until_mined(held)
            count, is_first = count - (chain.head.number - number), chain.head.number == number
        for mined in range(0, count, MAX_MINED_BLOCKS):
            if interval and (mined or not is_first):
                await self._apply(
                    chain, controls.SetTime(min(chain.head.timestamp + interval, controls.MAX_SECONDS), True)
                )
            await self._apply(chain, controls.Mine(min(count - mined, MAX_MINED_BLOCKS), interval))

    async def mine_at(self, chain: Chain, params: api.EvmMineParams) -> str:
        """Like `mine`, with the parameters of `evm_mine`."""
        timestamp, count = params.options or (None, 1)
        if timestamp is not None:
            await self._set_clock(chain, timestamp, is_exact=True)
        await self.mine(chain, api.MineParams(count))
        return "0x0"

    async def get_automine(self, chain: Chain, params: NoParams) -> bool:
        return self._settings.is_automatic

    async def set_automine(self, chain: Chain, params: api.SwitchParams) -> None:
        """Turn automatic mining on or off. Turning it on ends interval mining, as in anvil."""
        await self._apply(chain, controls.SetMining(params.enabled, 0 if params.enabled else self._settings.interval))

    async def set_interval_mining(self, chain: Chain, params: api.TimeParams) -> None:
        """Turn automatic mining off, and mine at this interval unless it is 0."""
        await self._apply(chain, controls.SetMining(False, params.seconds))

    async def set_balance(self, chain: Chain, params: api.NumberParams) -> None:
        """Set a balance, to at most 2^240 - 1 wei."""
        balance = min(params.value, 256**BALANCE_BYTES - 1).to_bytes(BALANCE_BYTES)
        await self._apply(chain, controls.EditAccount(chain.rollup.id, params.address, balance=balance))

    async def set_nonce(self, chain: Chain, params: api.NumberParams) -> None:
        if params.value > MAX_NONCE:
            raise DecodeError("$.value", f"must be at most {MAX_NONCE}")
        await self._apply(chain, controls.EditAccount(chain.rollup.id, params.address, nonce=params.value))

    async def set_code(self, chain: Chain, params: api.CodeParams) -> None:
        await self._apply(chain, controls.EditAccount(chain.rollup.id, params.address, code=params.code))

    async def set_storage(self, chain: Chain, params: api.SlotParams) -> bool:
        storage = params.slot.to_bytes(32), params.value.to_bytes(32)
        return await self._apply(chain, controls.EditAccount(chain.rollup.id, params.address, storage=storage))


async def get_metadata(chain: Chain, params: NoParams) -> Json:
    """Describe the chain. Ignition discards its record of a deployment when the instance id changes."""
    head = chain.head
    fields: Json = {"clientVersion": CLIENT_VERSION, "chainId": chain.rollup.chain_id}
    return fields | {
        "instanceId": chain.genesis.chain_id,
        "latestBlockNumber": head.number,
        "latestBlockHash": head.hash,
    }

"""Runs the calls of the SDK's `EvmClient` in an engine, to test contracts and their clients without a node."""

from collections.abc import Sequence
from typing import Any, cast

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address
from sequencer.protocol.ethereum.revert import decode_revert_reason
from sequencer.protocol.ethereum.state import read_head, read_storage
from sequencer.protocol.ethereum.transaction import Transaction, sign_transaction
from sequencer.protocol.items.extensions.evm_bundle import encode_evm_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.sdk.abi import decode_result, encode_call
from sequencer.sdk.evm import Call, EvmClient, RevertedError, bind_and_sign
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment
from tests.support.core.contracts import COMMITTED
from tests.support.core.evm import FOREVER, EvmHarness


class ClientHarness(EvmHarness):
    """Sends a single call as a plain transaction, and several as a bundle."""

    revert_data = b""
    """The revert data of the latest item."""

    @property
    def time(self) -> int:
        """The time of the latest block, in seconds."""
        return self.engine.state.header.time_ms // 1000

    def get_storage(self, chain_id: int, address: bytes, slot: int = 0) -> int:
        return read_storage(self._get_state(chain_id), address, slot)

    def encode(self, calls: Sequence[Call], gas: int = 400_000) -> bytes:
        """Sign the calls and return their item. `gas` is the limit of a call that sets none."""
        legs = [
            self.make(int(call.rollup), call.sender, to=call.to, data=call.data, gas=call.gas or gas) for call in calls
        ]
        keys = [call.key or b"" for call in calls]
        if len(legs) == 1:
            return encode_evm_item([sign_transaction(legs[0], keys[0]).raw])
        item = bind_and_sign(self.genesis.network_id, legs, keys, FOREVER)
        return encode_evm_item([transaction.raw for transaction in item.transactions], FOREVER)

    def send(self, calls: Sequence[Call], gas: int = 400_000) -> str:
        """Execute one item in a block, and describe its outcome by the revert reason or abort reason."""
        block = self.run(self.encode(calls, gas))
        (result,) = block.results
        included = [transaction for sealed in block.evm_blocks for transaction in sealed.transactions]
        self.revert_data = next((transaction.revert_data for transaction in included if transaction.revert_data), b"")
        if result.status is Status.COMMIT:
            return COMMITTED
        return decode_revert_reason(self.revert_data) or result.reason.partition("@")[0].rpartition(":")[2]

    def deploy(self, chain_id: int, initcode: bytes, key: bytes, salt: bytes = bytes(32)) -> bytes:
        """Create a contract through the CREATE2 deployer, and return its address."""
        assert self.send([Call(chain_id, CREATE2_DEPLOYER, salt + initcode, key=key)], gas=3_000_000) == COMMITTED
        return compute_create2_address(salt, initcode)

    def read(self, chain_id: int, to: bytes, signature: str, *arguments: object) -> Any:
        """Call a function in the latest block of one chain."""
        state = self._get_state(chain_id)
        data = encode_call(signature, *arguments)
        environment = Environment.from_header(chain_id, read_head(state))._replace(base_fee=0)
        call = Transaction(chain_id=chain_id, sender=b"\xee" * 20, to=to, data=data, gas=1_000_000)
        slices = Engine().execute(Journal(state), environment, call, {})
        while True:
            try:
                next(slices)
            except StopIteration as stop:
                return decode_result(signature, stop.value.output)

    def make_client(self) -> EvmClient:
        """Return an object with the methods `read` and `transact` of a client."""
        return cast(EvmClient, _Client(self))

    def _get_state(self, chain_id: int) -> StateTree:
        return self.engine.state.latest.get_state(
            next(rollup.id for rollup in self.genesis.rollups if rollup.chain_id == chain_id)
        )


class _Client:
    def __init__(self, harness: ClientHarness) -> None:
        self._harness = harness

    async def read(self, chain_id: int, to: bytes, signature: str, *arguments: object) -> Any:
        return self._harness.read(chain_id, to, signature, *arguments)

    async def transact(self, call: Call) -> None:
        outcome = self._harness.send([call])
        if outcome != COMMITTED:
            raise RevertedError(outcome, self._harness.revert_data)

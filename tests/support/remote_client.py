"""An executor's side of the execution protocol, without a node."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from sequencer.api import execution
from sequencer.api.encoding import encode_json
from sequencer.node.extensions.execution_clients.block_store import RollupBlockStore, read_page
from sequencer.node.extensions.execution_clients.block_transfer import PageSource
from sequencer.node.extensions.execution_clients.execution_client import ExecutionClient
from sequencer.node.extensions.execution_clients.remote.adapter import RemoteAdapter
from sequencer.node.extensions.execution_clients.remote.connection import RemoteClient
from sequencer.node.extensions.execution_clients.remote.process import RemoteProcess
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.extensions.client_legs import make_binding, make_client_leg
from sequencer.sdk.connection.transport import Params
from sequencer.testing import ledger

ROLLUP = 1
SIGNER = bytes(32)


class LocalClient(RemoteClient):
    """A ledger in this process, whose answers a test can replace."""

    def __init__(self) -> None:
        super().__init__()
        self.ledger = ledger.Ledger()
        self.answers: dict[str, object] = {}

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        if method in self.answers:
            return self.answers[method]
        names = {execution.HEAD: "get_head", execution.TRY: "try_block", execution.COMMIT: "commit_block"}
        assert isinstance(parameters, list)
        return json.loads(encode_json(getattr(self.ledger, names[method])(*parameters)))


class Executor:
    """The host's side of an executor."""

    def __init__(self, path: Path, client: RemoteClient, process: RemoteProcess | None = None) -> None:
        self.path = path
        self.store = RollupBlockStore(path, RemoteAdapter.first_hash)
        self.sources: dict[str, PageSource] = {}
        self.client = ExecutionClient(RemoteAdapter(ROLLUP, client, process), self.store, self.sources, Mock())
        self.perform = self.client.perform

    def close(self) -> None:
        self.store.close()

    async def get_head(self, call: api.ExecutionCall) -> api.ClientHead:
        result = await self.perform(call)
        assert isinstance(result, api.ClientHead), result
        return result

    async def get_error(self, call: api.ExecutionCall | None) -> str:
        """Return the reason that the node logs for a call that must fail."""
        await self.get_public_error(call)
        return self.client.failure

    async def get_public_error(self, call: api.ExecutionCall | None) -> str:
        """Return the reason that the node's status gives for a call that must fail."""
        result = await self.perform(call)
        assert isinstance(result, api.ExecutionCallError), result
        return result.message

    async def make_block(self, *amounts: int) -> api.ClientBlock:
        """Return the next block, with one bundle for each payment."""
        head = await self.get_head(api.OpenClient())
        return api.ClientBlock(head.number + 1, head.hash, head.number + 1, b"", tuple(map(make_bundle, amounts)))

    async def commit(self, *amounts: int) -> api.ClientHead:
        return await self.get_head(api.CommitBlock(await self.make_block(*amounts)))

    async def read_page(self, first: int, last: int) -> list[bytes]:
        return read_page(self.path, first, last)


def make_bundle(amount: int) -> Bundle:
    payment = ledger.make_payment("alice", "bob", amount, make_binding(SIGNER))
    leg = make_client_leg(ROLLUP, SIGNER, [payment], ledger.PAYMENT_GAS)
    return Bundle(bytes(32), SIGNER, 0, 0, 0, 2**40, deps=(), legs=(leg,))

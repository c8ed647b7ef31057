"""The execution client that the handler `executor_steps` defines, which runs no code."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256

from sequencer.node.executor.geth.contents import GethAccount, GethReceipt
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.testing.ethereum_client import EthereumClient

BASE_FEE = 10**9
BALANCE = 2**128


class ScriptedClient(EthereumClient):
    """Responds to a replica's calls while its status is `ready`."""

    def __init__(self, rollup: RollupId, get_rules: Callable[[], ItemRules]) -> None:
        super().__init__(rollup, sha256().digest())
        self._get_rules = get_rules
        self._is_ready = True
        self._held: api.ExecutionCall | None = None
        self._transactions: list[Transaction] = []

    def set_status(self, status: str) -> ExecutionClientResponded | None:
        """Return the error or the delayed response that the new status causes, if any."""
        self._is_ready = status == "ready"
        call = self._held
        self._held = None
        if status == "failed":
            return ExecutionClientResponded(call, api.ExecutionCallError("the case makes the client fail"))
        return None if call is None else self.respond(call)

    def respond(self, call: api.ExecutionCall) -> ExecutionClientResponded | None:
        """Return the response, or hold the call and return None.

        Every call is held until the client is ready. So is a fetch of blocks, because there are no other executors.
        """
        if not self._is_ready or isinstance(call, api.FetchBlocks):
            self._held = call
            return None
        result = self.head if isinstance(call, api.OpenClient) else self.run(call, self._get_rules())
        return ExecutionClientResponded(call, result)

    def get_base_fee(self) -> int:
        return BASE_FEE

    def read_account(self, address: bytes) -> GethAccount:
        return GethAccount(sum(transaction.sender == address for transaction in self._transactions), BALANCE)

    def execute(
        self, block: api.ClientBlock, transactions: Sequence[Transaction], *, is_final: bool
    ) -> tuple[Digest, Sequence[GethReceipt]]:
        receipts = list(_run(transactions, self._transactions if is_final else self._transactions.copy()))
        body = b"".join(transaction.raw for transaction in transactions)
        return sha256(block.parent + block.timestamp.to_bytes(8) + block.position + body).digest(), receipts


def _run(transactions: Iterable[Transaction], earlier: list[Transaction]) -> Iterator[GethReceipt]:
    for transaction in transactions:
        reverts = bool(transaction.data) and any(chunk.data == transaction.data for chunk in earlier)
        earlier.append(transaction)
        yield GethReceipt(transaction.hash, not reverts, (), b"" if reverts else None)

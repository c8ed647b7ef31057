"""The execution client that the handler `executor_steps` defines, which runs no code."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256

from sequencer.api.execution import ExecutionBundle, ExecutionFailure, describe_block
from sequencer.node.extensions.execution_clients.geth.contents import GethAccount, GethReceipt
from sequencer.node.extensions.execution_clients.remote.adapter import ClientBlockRecord, RemoteAdapter, read_trial
from sequencer.protocol.chain.genesis import Genesis, ItemRules
from sequencer.protocol.chain.kinds import CLIENT_VM
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.testing.ethereum_client import EthereumClient

BASE_FEE = 10**9
BALANCE = 2**128
FAILING_TRANSACTION = b"fail"


class ScriptedClient:
    """Responds to a replica's calls while its status is `ready`."""

    def __init__(self, genesis: Genesis, rollup: RollupId, get_rules: Callable[[], ItemRules]) -> None:
        is_client_rollup = any(listed.id == rollup and listed.vm == CLIENT_VM for listed in genesis.rollups)
        self._chain = _ClientChain(rollup) if is_client_rollup else _GethChain(rollup)
        self._get_rules = get_rules
        self._is_ready = True
        self._held: api.ExecutionCall | None = None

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
        result = self._chain.head if isinstance(call, api.OpenClient) else self._chain.run(call, self._get_rules())
        return ExecutionClientResponded(call, result)


class _ClientChain:
    """The chain of a client rollup, in which only `FAILING_TRANSACTION` fails."""

    def __init__(self, rollup: RollupId) -> None:
        self._rollup = rollup
        self.head = api.ClientHead(0, (RemoteAdapter.first_hash,))

    def run(self, call: api.TryBlock | api.CommitBlock, rules: ItemRules) -> api.Trial | api.ClientHead:
        block = describe_block(call.block, self._rollup, ZERO_DIGEST)
        failures = {bundle.id: _find_failure(bundle) for bundle in block.bundles}
        if isinstance(call, api.TryBlock):
            return read_trial(list(failures.values()), call.first)
        record = ClientBlockRecord.from_block(call.block.parent, block, ZERO_DIGEST)
        hashes = (*self.head.hashes, record.compute_hash())[-api.RECENT_HASHES :]
        failed = next((bundle_id for bundle_id, failure in failures.items() if failure), None)
        self.head = api.ClientHead(block.number, hashes, failed)
        return self.head


def _find_failure(bundle: ExecutionBundle) -> ExecutionFailure | None:
    for leg in bundle.legs:
        if FAILING_TRANSACTION in leg.transactions and not bundle.plain:
            return ExecutionFailure(leg.index, "REVERT")
    return None


class _GethChain(EthereumClient):
    """The chain of a geth rollup, in which a transaction reverts if it repeats the data of an earlier one."""

    def __init__(self, rollup: RollupId) -> None:
        super().__init__(rollup, sha256().digest())
        self._transactions: list[Transaction] = []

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
        reverts = bool(transaction.data) and any(other.data == transaction.data for other in earlier)
        earlier.append(transaction)
        yield GethReceipt(transaction.hash, not reverts, (), b"" if reverts else None)

"""The execution client that the handler `executor_steps` defines, which runs no code."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from hashlib import sha256

from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.protocol.host import execution_api as api
from sequencer.protocol.host.events import ExecutionClientResponded

BASE_FEE = 10**9
BALANCE = 2**128


class ScriptedClient:
    """Responds to a replica's calls while its status is `ready`."""

    def __init__(self) -> None:
        self._is_ready = True
        self._held: api.ExecutionCall | None = None
        self._head = api.GethHead(0, (sha256().digest(),), BASE_FEE, ())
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
        """Return the response, or hold the call. There are no other executors from which to fetch blocks."""
        if not self._is_ready or isinstance(call, api.FetchBlocks):
            self._held = call
            return None
        return ExecutionClientResponded(call, self._compute_result(call))

    def _compute_result(self, call: api.ExecutionCall) -> api.ExecutionCallResult:
        match call:
            case api.ReadAccounts(_, addresses):
                nonces = Counter(transaction.sender for transaction in self._transactions)
                return api.GethAccounts({address: api.GethAccount(nonces[address], BALANCE) for address in addresses})
            case api.SimulateBlock(_, _, transactions):
                return api.SimulatedBlock(tuple(_run(transactions, list(self._transactions))))
            case api.SealBlock(parent, timestamp, extra_data, raws, needs_receipts):
                receipts = tuple(_run(map(decode_transaction, raws), self._transactions))
                digest = sha256(parent + timestamp.to_bytes(8) + extra_data + b"".join(raws)).digest()
                self._head = api.GethHead(self._head.number + 1, (*self._head.hashes, digest), BASE_FEE, receipts)
                return replace(self._head, hashes=(digest,), receipts=receipts if needs_receipts else ())
            case _:
                return self._head


def _run(transactions: Iterable[Transaction], earlier: list[Transaction]) -> Iterator[api.GethReceipt]:
    for transaction in transactions:
        reverts = bool(transaction.data) and any(chunk.data == transaction.data for chunk in earlier)
        earlier.append(transaction)
        yield api.GethReceipt(transaction.hash, not reverts, (), b"" if reverts else None)

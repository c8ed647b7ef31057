"""The handler that runs the compiled settlement contract on this node's EVM."""

from sequencer.api.contracts import load_contract
from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.sdk.abi import encode_call
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, Execution, run_to_end

GAS = 2**24
INITIAL_WEI = 2**128
NUMBER_VIEWS = ("anchoredEpochs", "anchoredHeight", "inboxCount", "consumedCount", "isFrozen", "totalPaid")


class _L1:
    """A chain without fees on which the contract is deployed."""

    def __init__(self, given: Json) -> None:
        self._journal = Journal(StateTree())
        self._environment = Environment(given["chain_id"], 1, 0, GAS, base_fee=0)
        self._deployer = from_hex(given["deployer"])
        self._contract = from_hex(given["contract"])
        self._accounts = [*map(from_hex, given["accounts"])]
        for address in self._accounts:
            self._set_account(address, INITIAL_WEI)
        arguments = encode_call("(bytes32,uint64)", from_hex(given["committee_hash"]), given["freeze_delay"])
        self._execute(self._deployer, b"", load_contract("Settlement").bytecode + arguments)

    def call(self, call: Json) -> Json:
        """Make a call of a case and return its result."""
        self._environment = self._environment._replace(timestamp=call["time"])
        balances = self._read_balances()
        views = self._read_views()
        callback = call.get("callback")
        if callback:
            self._set_code(from_hex(callback["address"]), from_hex(callback["code"]))
        for _ in range(call.get("count", 1)):
            result = self._execute(from_hex(call["from"]), self._contract, from_hex(call["data"]), int(call["value"]))
        if callback:
            self._set_code(from_hex(callback["address"]), b"")
        changes = {address: wei - balances[address] for address, wei in self._read_balances().items()}
        return {
            "success": result.error is None,
            "balances": {to_hex(address): str(wei) for address, wei in changes.items() if wei},
            "views": {name: value for name, value in self._read_views().items() if value != views[name]},
        }

    def _execute(self, sender: bytes, to: bytes, data: bytes, wei: int = 0) -> Execution:
        transaction = Transaction(sender=sender, to=to, data=data, value=wei, gas=GAS)
        return run_to_end(Engine().execute(self._journal, self._environment, transaction, {}))

    def _set_account(self, address: bytes, wei: int, code: bytes = b"") -> None:
        for key, value in layout.list_account_entries(address, wei, code):
            self._journal.set(key, value)

    def _set_code(self, address: bytes, code: bytes) -> None:
        self._set_account(address, layout.read_account(self._journal, address).balance, code)

    def _read_balances(self) -> dict[bytes, int]:
        return {
            address: layout.read_account(self._journal, address).balance
            for address in (self._contract, *self._accounts)
        }

    def _read_views(self) -> dict[str, str]:
        views = {name: str(int.from_bytes(self._read_word(f"{name}()"))) for name in NUMBER_VIEWS}
        inbox_hash = self._read_word("inboxAt(uint64)", int(views["inboxCount"]))
        return views | {"committeeHash": to_hex(self._read_word("committeeHash()")), "inboxHash": to_hex(inbox_hash)}

    def _read_word(self, signature: str, *arguments: object) -> bytes:
        return self._execute(self._deployer, self._contract, encode_call(signature, *arguments)).output[:32]


def _run_calls(given: Json) -> Json:
    l1 = _L1(given)
    return {"calls": [l1.call(call) for call in given["calls"]]}


HANDLERS = {"settlement_contract": _run_calls}

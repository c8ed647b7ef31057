"""Run the calls of a case on the model of the contract, in the format that `DESCRIPTION` defines."""

from collections import Counter
from collections.abc import Callable
from copy import deepcopy
from typing import Any

import eth_abi.abi
from eth_hash.auto import keccak

from sequencer_spec import settlement_contract as model
from sequencer_spec.encoding import InvalidError
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.types.inbox import extend_hash

DESCRIPTION = """
    Deploy the settlement contract on an L1 with the id `chain_id`, and make the `calls` in order. Gas is free.
    The account `deployer` creates the contract with its nonce 0, which gives the address `contract`. The constructor's
    arguments are `committee_hash` and `freeze_delay`. Each of the `accounts` starts with 2^128 wei.
    A call has `from`, `value` (wei, decimal), `time` (the block's timestamp) and `data`, which follows the ABI of
    Settlement.sol. It is made `count` times if it has that field. `text` is a comment.
    If a call has a `callback`, the account `callback.address` has the EVM code `callback.code` during it. When that
    code first receives ether, it calls the contract with `callback.data` and ignores the result.
    Output: `calls` has one element per call, with these fields.
    - `success`: whether the call, or its last repetition, did not revert.
    - `balances`: by address, the change in wei (decimal) of the contract and of the `accounts`. Zeros are omitted.
    - `views`: the results that have changed, as decimal strings or hex, of anchoredEpochs, anchoredHeight, inboxCount,
    consumedCount, isFrozen (0 or 1), totalPaid and committeeHash, and `inboxHash`, the hash in inboxAt(inboxCount).
    """
_CHECKPOINT = "(uint64,uint64,bytes32,bytes32,uint64,uint64,bytes32,bytes32)"
_CLAIM = ("(uint8,bytes32,address,uint128)", "(bytes32,uint128,bool)[]")
_QUORUM = ("bytes32[]", "uint256", "bytes")
_FUNCTIONS: dict[str, tuple[Callable[..., None], tuple[str, ...]]] = {
    "postCheckpoint": (model.post_checkpoint, (_CHECKPOINT, *_QUORUM)),
    "deposit": (model.deposit, ("uint32", "bytes32", "uint64")),
    "force": (model.force, ("bytes",)),
    "withdraw": (model.withdraw, _CLAIM),
    "freeze": (model.freeze, ()),
    "exit": (model.exit_claim, _CLAIM),
    "refund": (model.refund, ("uint64", "bytes")),
    "handOver": (model.hand_over, ("bytes32", "bytes32", *_QUORUM)),
}


def encode_call(name: str, *arguments: Any) -> bytes:
    """Return the calldata for a function of the contract."""
    return _get_selector(name) + eth_abi.abi.encode(_FUNCTIONS[name][1], arguments)


def _get_selector(name: str) -> bytes:
    return keccak(f"{name}({','.join(_FUNCTIONS[name][1])})".encode())[:4]


class L1:
    """The contract, and the changes in balances that the current call has caused."""

    def __init__(self, given: Json) -> None:
        address = from_hex(given["contract"])
        committee_hash = from_hex(given["committee_hash"])
        self.contract = model.Contract(given["chain_id"], address, committee_hash, given["freeze_delay"])
        self.rejection = ""
        """Why the latest call was rejected, if it was."""
        self._balances: Counter[bytes] = Counter()
        self._callbacks: dict[bytes, bytes] = {}

    def run(self, call: Json) -> Json:
        """Make a call and return its result."""
        before = self._read_views()
        self._balances = Counter()
        for _ in range(call.get("count", 1)):
            callback = call.get("callback")
            self._callbacks = {from_hex(callback["address"]): from_hex(callback["data"])} if callback else {}
            self.rejection = self._call(
                from_hex(call["from"]), int(call["value"]), call["time"], from_hex(call["data"])
            )
        return {
            "success": not self.rejection,
            "balances": {to_hex(address): str(wei) for address, wei in sorted(self._balances.items()) if wei},
            "views": {name: value for name, value in self._read_views().items() if value != before[name]},
        }

    def _call(self, sender: bytes, wei: int, time: int, data: bytes) -> str:
        def send(recipient: bytes, amount: int) -> None:
            self._transfer(self.contract.address, recipient, amount)
            if recipient in self._callbacks:
                self._call(recipient, 0, time, self._callbacks.pop(recipient))

        function, types = next(entry for name, entry in _FUNCTIONS.items() if _get_selector(name) == data[:4])
        saved = deepcopy(vars(self.contract)), self._balances.copy()
        self._transfer(sender, self.contract.address, wei)
        try:
            arguments = _convert_addresses(eth_abi.abi.decode(types, data[4:]))
            function(self.contract, model.Call(sender, wei, time, send), *arguments)
        except InvalidError as error:
            vars(self.contract).update(saved[0])
            self._balances = saved[1]
            return str(error)
        return ""

    def _transfer(self, sender: bytes, recipient: bytes, wei: int) -> None:
        self._balances[sender] -= wei
        self._balances[recipient] += wei

    def _read_views(self) -> dict[str, str]:
        contract = self.contract
        return {
            "anchoredEpochs": str(contract.epochs),
            "anchoredHeight": str(contract.height),
            "inboxCount": str(len(contract.entries)),
            "consumedCount": str(contract.consumed),
            "isFrozen": str(int(contract.is_frozen)),
            "totalPaid": str(contract.paid.total()),
            "committeeHash": to_hex(contract.committee_hash),
            "inboxHash": to_hex(extend_hash(ZERO_DIGEST, contract.entries)),
        }


def _convert_addresses(value: Any) -> Any:
    """Replace the addresses that eth_abi returns as text with their bytes."""
    if isinstance(value, tuple):
        return tuple(map(_convert_addresses, value))
    return from_hex(value) if isinstance(value, str) else value


def run_calls(given: Json) -> Json:
    """Return the result of each call."""
    l1 = L1(given)
    return {"calls": [l1.run(call) for call in given["calls"]]}

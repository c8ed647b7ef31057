"""Plain JSON-RPC access to one Ethereum rollup of each kind. Each rollup is named after its kind."""

import json
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, TypeAlias

from msgspec import structs

from scripts.support.hostile_programs import op
from sequencer.api.encoding import encode_json
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.sdk import Account
from sequencer.sdk.evm import Call, SignedItem, SyncEvmClient
from sequencer.testing import wait_until
from sequencer.testing.rpc import call_batch
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS

KINDS = {"embedded": "evm", "attested": "evm:executors=1", "geth": "geth:executors=1"}
KEY = derive_key(1)
SENDER = get_address(KEY)
RECIPIENT = b"\x99" * 20
GAS_PRICE = 10**11
"""Above every base fee in these tests. As both the tip and the maximum fee, it gives all chains the same price."""

Json: TypeAlias = dict[str, Any]


@dataclass(frozen=True)
class Chain:
    """A rollup's endpoint on the validator, which relays to the executors."""

    kind: str
    chain_id: int
    node_url: str
    payer: Account
    """A funded sequencer account that the other chains do not use."""

    @property
    def url(self) -> str:
        return f"{self.node_url}/evm/{self.kind}"

    def connect(self) -> SyncEvmClient:
        """Return a new SDK client of the validator."""
        return SyncEvmClient(self.node_url)

    def ask(self, method: str, *parameters: object) -> Json:
        """Return a response, which has either a `result` or an `error`. Bytes are sent as hex."""
        return call_batch(self.url, method, [json.loads(encode_json(parameters))], COMMAND_TIMEOUT_SECONDS)[0]

    def call(self, method: str, *parameters: object) -> Any:
        """Return the result of a method that must succeed."""
        response = self.ask(method, *parameters)
        assert "result" in response, f"{method} on {self.kind}: {response['error']}"
        return response["result"]

    def read_nonce(self, address: bytes = SENDER) -> int:
        """Return an account's next nonce, counting its pending transactions."""
        return int(self.call("eth_getTransactionCount", address, "pending"), 16)

    def read_block(self, block: str = "latest") -> Json:
        """Return the block with this tag or hexadecimal number, with only the hashes of its transactions."""
        return dict(self.call("eth_getBlockByNumber", block, False))

    def sign(self, **fields: Any) -> bytes:
        """Return the next transaction of `SENDER`, which is a transfer unless `fields` say otherwise."""
        transfer = Transaction(
            chain_id=self.chain_id, nonce=self.read_nonce(), max_fee_per_gas=GAS_PRICE, gas=100_000, to=RECIPIENT
        )
        return sign_transaction(structs.replace(transfer, **fields), KEY).raw

    def transact(self, **fields: Any) -> Json:
        """Send the result of `sign`, and return its receipt."""
        return self.wait_for_receipt(self.call("eth_sendRawTransaction", self.sign(**fields)))

    def deploy(self, code: bytes) -> bytes:
        """Create a contract with this runtime code, and return its address."""
        return bytes.fromhex(self.transact(to=b"", data=make_initcode(code))["contractAddress"][2:])

    def sign_bundle(self, client: SyncEvmClient, calls: Sequence[Call]) -> SignedItem:
        """Sign a bundle, in a wrapper if the chain needs one."""
        item: SignedItem
        item = client.sign_bundle(calls) if self.kind == "embedded" else client.sign_wrapper(calls, self.payer)
        return item

    def wait_for_receipt(self, digest: str | bytes) -> Json:
        """Wait until a transaction has a receipt, and return it."""
        return dict(poll(lambda: self.call("eth_getTransactionReceipt", digest)))


def make_initcode(code: bytes) -> bytes:
    """Return a constructor that returns `code`."""
    return b"\x61" + len(code).to_bytes(2) + bytes.fromhex("80600a5f395ff3") + code


def make_reader(*opcodes: int) -> bytes:
    """Return code whose output has a word for each opcode, which is the value that the opcode pushes."""
    stores = [op("MSTORE", 32 * index, bytes([opcode])) for index, opcode in enumerate(opcodes)]
    return b"".join(stores) + op("RETURN", 0, 32 * len(opcodes))


def poll[T](read: Callable[[], T]) -> T:
    """Return the first true result of `read`."""
    results = []

    def has_result() -> bool:
        results.append(read())
        return bool(results[-1])

    wait_until(has_result, COMMAND_TIMEOUT_SECONDS, "a state of the chain")
    return results[-1]


def run_on_each[T](chains: Sequence[Chain], function: Callable[[Chain], T]) -> list[T]:
    """Return a function's result for each chain. The calls run concurrently, because they mostly wait for blocks."""

    def run(chain: Chain) -> T:
        try:
            return function(chain)
        except Exception as error:
            error.add_note(f"This happened on the {chain.kind} rollup.")
            raise

    with ThreadPoolExecutor(len(chains)) as pool:
        return list(pool.map(run, chains))

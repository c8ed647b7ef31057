"""Send a seeded sequence of transactions and queries to a chain, and record its answers.

The sequence depends only on the seed. Each seed has a sender and contracts of its own, which get the same addresses and
states on every chain. A transaction's hash covers the chain id, so the record has its nonce in place of its hash.
"""

import json
import re
from typing import Any, NamedTuple

from msgspec import structs

from scripts.compare_with_anvil import CONTRACTS, NULLARY, PRECOMPILES, Generator
from sequencer.api.encoding import to_hex
from sequencer.node.rpc.eth.objects import format_access_list
from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.transaction import (
    ACCESS_LIST,
    DYNAMIC_FEE,
    LEGACY,
    MAX_CODE_BYTES,
    SET_CODE,
    Transaction,
    get_address,
    sign_transaction,
)
from tests.integration.kinds.chains import GAS_PRICE, Chain, Json, make_initcode, make_reader

ROUNDS = 2
TRANSACTIONS_PER_ROUND = 12
QUERIES_PER_ROUND = 120
FUNDS = 10**19
CHAINID = 0x46
BLOCK_OPCODES = (0x41, 0x42, 0x43, 0x44, 0x48, 0x4A)
"""COINBASE, TIMESTAMP, NUMBER, PREVRANDAO, BASEFEE and BLOBBASEFEE."""
TRACERS: tuple[Json, ...] = (
    {"tracer": "callTracer"},
    {"tracer": "callTracer", "tracerConfig": {"withLog": True}},
    {"tracer": "callTracer", "tracerConfig": {"onlyTopCall": True}},
    {"tracer": "prestateTracer"},
    {"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}},
    {"tracer": "4byteTracer"},
    {"tracer": "flatCallTracer"},
    {"tracer": "noopTracer"},
)


class Exchange(NamedTuple):
    """A request and its response."""

    method: str
    parameters: tuple[Any, ...]
    response: Json


class RandomUser:
    """Uses one chain. The programs are those with which the engine is compared with anvil."""

    def __init__(self, chain: Chain, seed: int) -> None:
        self._chain = chain
        self._key = (2**128 + seed).to_bytes(32)
        self._sender = get_address(self._key)
        nonces = (*range(CONTRACTS), 1_000, 1_001)  # The last two contracts are never created.
        creations = [Transaction(sender=self._sender, nonce=nonce, gas=0) for nonce in nonces]
        self._addresses = [creation.created_address or b"" for creation in creations]
        opcodes = [opcode for opcode in NULLARY if opcode != CHAINID]
        self._programs = Generator(seed, list(map(int.from_bytes, self._addresses)), opcodes)
        self._random = self._programs.random
        self._hashes: list[str] = []
        """The hashes of the valid transactions, by nonce."""
        self._last_receipts: list[Json] = []
        """The last receipt of each round. After its block, all chains have the same state."""
        self._exchanges: list[Exchange] = []

    def run(self, sends_authorizations: bool) -> list[Exchange]:
        """Return all exchanges in order. Those that concern a transaction of type 4 come last."""
        self._last_receipts.append(self._chain.transact(to=self._sender, value=FUNDS))
        for index in range(CONTRACTS):
            initcode = make_initcode(self._programs.make_contract(index))
            self._send(structs.replace(self._draw_transaction(), to=b"", data=initcode, gas=1_500_000, value=1_000))
        for _ in range(ROUNDS):
            self._run_round()
        if sends_authorizations:
            self._delegate()
        return self._exchanges

    def _run_round(self) -> None:
        for _ in range(TRANSACTIONS_PER_ROUND):
            self._send(self._draw_transaction())
            self._ask("eth_getTransactionCount", self._sender, "pending")
        self._last_receipts.append(self._chain.wait_for_receipt(self._hashes[-1]))
        for digest in self._hashes[-TRANSACTIONS_PER_ROUND:]:
            self._read_transaction(digest)
        queries = {
            self._run_call: 12,
            self._simulate: 3,
            self._read_environment: 1,
            self._fill: 1,
            self._send_invalid: 3,
            self._read_account: 3,
            self._read_logs: 2,
            self._read_block: 2,
            self._read_unknown: 1,
        }
        for query in self._random.choices(list(queries), list(queries.values()), k=QUERIES_PER_ROUND):
            query()

    def _ask(self, method: str, *parameters: object) -> None:
        labels = {digest: f"transaction {nonce}" for nonce, digest in enumerate(self._hashes)}
        text = json.dumps(self._chain.ask(method, *parameters))
        text = re.sub("0x[0-9a-f]{64}", lambda found: labels.get(found[0], found[0]), text)
        self._exchanges.append(Exchange(method, parameters, json.loads(text)))

    def _draw_transaction(self) -> Transaction:
        """Return a valid transaction with the next nonce, which may revert or halt."""
        random = self._random
        precompile = random.choice(PRECOMPILES)
        targets = [
            (random.choice(self._addresses), random.randbytes(random.choice((0, 4, 68, 1_000)))),
            (precompile.to_bytes(20), self._programs.make_input(precompile)),
            (precompile.to_bytes(20), random.randbytes(64)),
            (b"", self._programs.make_contract(0)),
        ]
        ((to, data),) = random.choices(targets, (8, 3, 1, 6))
        transaction_type = random.choice((LEGACY, ACCESS_LIST, DYNAMIC_FEE))
        listed = [] if transaction_type == LEGACY else random.sample(self._addresses, random.randrange(3))
        transaction = Transaction(
            type=transaction_type,
            chain_id=self._chain.chain_id,
            nonce=len(self._hashes),
            max_priority_fee_per_gas=GAS_PRICE,
            max_fee_per_gas=GAS_PRICE,
            gas=0,
            to=to,
            value=random.choice((0, 0, 5)),
            data=data,
            access_list=tuple((address, (random.randrange(4).to_bytes(32),)) for address in listed),
        )
        spare_gas = random.choice((0, random.randrange(100_000), *[800_000] * 4))
        return structs.replace(transaction, gas=transaction.min_gas + spare_gas)

    def _send(self, transaction: Transaction) -> None:
        signed = sign_transaction(transaction, self._key)
        self._hashes.append(to_hex(signed.hash))
        assert self._chain.call("eth_sendRawTransaction", signed.raw) == self._hashes[-1]

    def _delegate(self) -> None:
        authorization = Authorization(0, self._addresses[0], len(self._hashes) + 1).sign(self._key)
        fields = {"type": SET_CODE, "to": self._sender, "gas": 1_000_000, "authorizations": (authorization,)}
        self._send(structs.replace(self._draw_transaction(), **fields))
        self._chain.wait_for_receipt(self._hashes[-1])
        self._read_transaction(self._hashes[-1])
        self._ask("eth_getCode", self._sender, "latest")

    def _send_invalid(self) -> None:
        valid = self._draw_transaction()
        faults: list[Json] = [
            {"nonce": self._random.randrange(valid.nonce), "value": 6},
            {"nonce": 2**64 - 1},
            {"chain_id": 1},
            {"gas": valid.min_gas - 1},
            {"gas": 2**32},
            {"value": FUNDS},
            {"type": DYNAMIC_FEE, "max_priority_fee_per_gas": GAS_PRICE + 1},
            {"to": b"", "data": bytes(2 * MAX_CODE_BYTES + 1), "gas": 1_000_000},
        ]
        invalid = [sign_transaction(structs.replace(valid, **fault), self._key).raw for fault in faults]
        raw = sign_transaction(valid, self._key).raw
        malformed = [b"", raw[:-1], raw + b"\0", b"\3" + raw[1:]]
        self._ask("eth_sendRawTransaction", self._random.choice(invalid + malformed))

    def _read_transaction(self, digest: str | bytes) -> None:
        self._ask("eth_getTransactionReceipt", digest)
        self._ask("eth_getTransactionByHash", digest)
        self._ask("debug_traceTransaction", digest, self._random.choice(TRACERS))

    def _draw_block(self) -> object:
        receipt = self._random.choice(self._last_receipts)
        tags = [*["latest", "pending"] * 4, "safe", "finalized", "earliest", "0xffffff"]
        objects = [{name: receipt[name]} for name in ("blockNumber", "blockHash")]
        return self._random.choice([*tags, *objects, receipt["blockNumber"], receipt["blockHash"]])

    def _draw_call(self) -> Json:
        transaction = self._draw_transaction()
        call: Json = {"from": self._sender, "gas": hex(transaction.gas), "value": hex(transaction.value)}
        call[self._random.choice(("data", "input"))] = transaction.data
        if transaction.to:
            call["to"] = transaction.to
        if transaction.type != LEGACY:
            call["accessList"] = format_access_list(transaction.access_list)
        price = hex(GAS_PRICE)
        fees = [{}, {}, {"gasPrice": price}, {"maxFeePerGas": price, "maxPriorityFeePerGas": price}]
        faults = [
            {"value": hex(2 * FUNDS)},
            {"gas": hex(transaction.min_gas - 1)},
            {"chainId": "0x1"},
            {"gasPrice": price, "maxFeePerGas": price},
            {"maxFeePerGas": price, "maxPriorityFeePerGas": hex(GAS_PRICE + 1)},
            {"gasPrice": "0x1"},
            {"data": "0x01", "input": "0x02"},
            {"to": "0x1234"},
        ]
        return call | self._random.choice(faults if self._random.random() < 0.15 else fees)

    def _draw_overrides(self) -> Json:
        random = self._random
        overrides = {}
        for index in random.sample(range(CONTRACTS), random.choice((0, 0, 1, CONTRACTS))):
            storage = {to_hex(random.randrange(4).to_bytes(32)): random.randbytes(32)}
            fields = [
                ("code", self._programs.make_contract(index)),
                ("balance", hex(random.randrange(100))),
                ("nonce", hex(random.randrange(1, 100))),
                (random.choice(("state", "stateDiff")), storage),
            ]
            overrides[to_hex(self._addresses[index])] = dict(random.sample(fields, random.randint(1, 4)))
        return overrides

    def _run_call(self) -> None:
        method = self._random.choice(("eth_call", "eth_estimateGas", "eth_createAccessList", "debug_traceCall"))
        options = self._draw_overrides()
        if method == "debug_traceCall":
            options = self._random.choice(TRACERS) | {"stateOverrides": options}
        self._ask(method, self._draw_call(), self._draw_block(), options)

    def _read_environment(self) -> None:
        overrides = {name: hex(self._random.randrange(2**32, 2**33)) for name in ("time", "number")}
        overrides |= {
            "feeRecipient": to_hex(self._random.randbytes(20)),
            "prevRandao": to_hex(self._random.randbytes(32)),
        }
        self._ask("eth_call", {"input": make_reader(*BLOCK_OPCODES)}, self._draw_block(), {}, overrides)

    def _fill(self) -> None:
        call = self._draw_call()
        if call.get("to") not in (None, *self._addresses):  # A program would notice the chain's cap on gas.
            del call["gas"]
        self._ask("eth_fillTransaction", call)

    def _simulate(self) -> None:
        calls = [self._draw_call() for _ in range(self._random.randint(1, 3))]
        if self._random.random() < 0.5:
            block = {"calls": calls, "stateOverrides": self._draw_overrides()}
            self._ask("eth_simulateV1", {"blockStateCalls": [block]}, self._draw_block())
        else:
            self._ask(
                "seq_simulateRawBundle", {"txs": [{"chainId": hex(self._chain.chain_id)} | call for call in calls]}
            )

    def _read_account(self) -> None:
        address = self._random.choice([self._sender, *self._addresses])
        method = self._random.choice(("eth_getBalance", "eth_getTransactionCount", "eth_getCode", "eth_getStorageAt"))
        slots = [hex(self._random.randrange(4))] if method == "eth_getStorageAt" else []
        self._ask(method, address, *slots, self._draw_block())
        if slots:
            self._ask("eth_getStorageValues", {to_hex(address): [bytes(32), (1).to_bytes(32)]}, self._draw_block())

    def _read_logs(self) -> None:
        random = self._random
        number = int(random.choice(self._last_receipts)["blockNumber"], 16)
        first = hex(int(self._last_receipts[0]["blockNumber"], 16))
        topics = [None, bytes(32), [value.to_bytes(32) for value in (0, 1, 255)]]
        criteria = {
            "fromBlock": random.choice((first, first, first, "earliest", "0xfff")),
            "toBlock": random.choice(("latest", "pending", "finalized", hex(number), "0xfff")),
            "address": random.choice((self._addresses, random.choice(self._addresses))),
            "topics": random.choices(topics, k=random.choice((0, 0, 1, 2))),
        }
        self._ask("eth_getLogs", criteria)

    def _read_block(self) -> None:
        receipt = self._random.choice(self._last_receipts[1:])
        suffix = self._random.choice(("Number", "Hash"))
        block = receipt[f"block{suffix}"]
        requests: list[tuple[Any, ...]] = [
            (f"eth_getBlockBy{suffix}", block, False),
            (f"eth_getUncleCountByBlock{suffix}", block),
            (f"eth_getTransactionByBlock{suffix}AndIndex", block, receipt["transactionIndex"]),
            (f"eth_getTransactionByBlock{suffix}AndIndex", block, "0xfff"),
            ("eth_feeHistory", "0x1", receipt["blockNumber"], self._random.choice(([], [50], [60, 40]))),
        ]
        self._ask(*self._random.choice(requests))

    def _read_unknown(self) -> None:
        digest = self._random.randbytes(32)
        self._read_transaction(digest)
        self._ask(self._random.choice(("eth_getRawTransactionByHash", "debug_getRawTransaction")), digest)
        self._ask(self._random.choice(("debug_getRawHeader", "debug_getRawBlock", "debug_getRawReceipts")), digest)
        self._ask("eth_getBlockByHash", digest, False)
        self._ask("eth_getBlockReceipts", self._random.choice((digest, "0xffffff")))
        self._ask("eth_getLogs", {"blockHash": digest})

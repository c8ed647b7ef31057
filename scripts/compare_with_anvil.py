"""Run random programs under Osaka on the EVM of the rollups and on anvil, and compare what they do.

    uv run python -m scripts.compare_with_anvil [--programs 2000] [--first-seed 0]

It needs anvil on PATH. A program is a few contracts that compute, store, log, call each other and the precompiles,
create contracts and fail. anvil runs it with `debug_traceCall` and state overrides. Our engine takes another path while
it traces, so it runs the program both ways. The traced run must give anvil's call trace, and the other run its output,
gas, logs and state changes. anvil is also built on revm, so this checks how we drive revm, and not revm itself.

Two differences in the traces are expected. The `gas` of the outermost call is the transaction's limit, as in geth,
while anvil deducts the intrinsic gas. anvil also has other words for the errors in `ANVIL_ERRORS`.
"""

import argparse
import hashlib
import json
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from random import Random
from typing import Any, NamedTuple, TypeAlias

from scripts.support.hostile_programs import GAS, MAX_WORD, TARGET, op, push, store_code
from sequencer.api.encoding import to_hex
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import call_batch
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, Execution, Tracer, run_to_end

Json: TypeAlias = dict[str, Any]
CONTRACTS = 4
ADDRESSES = range(TARGET, TARGET + CONTRACTS + 2)
"""The addresses of the contracts, and then those of two accounts that do not exist."""
SENDER = (0x5E4D0000).to_bytes(20)
BALANCE = 10**6
BATCH_SIZE = 50
ENVIRONMENT = Environment(chain_id=31_337, number=0, timestamp=0, gas_limit=30_000_000, base_fee=0)
CALL_TRACER = {"tracer": "callTracer", "tracerConfig": {"withLog": True}}
STATE_TRACER = {"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}}
ANVIL_ERRORS = {
    "CallNotAllowedInsideStatic": "write protection",
    "StateChangeDuringStaticCall": "write protection",
    "StackUnderflow": "stack underflow",
    "OutOfOffset": "return data out of bounds",
    "CreateCollision": "contract address collision",
    "out of gas: reach memory limit": "out of gas: out of memory",
}

CLZ = 0x1E
CALLCODE = 0xF2
RETURNDATACOPY = 0x3E
NULLARY = (0x30, 0x32, 0x33, 0x34, 0x36, 0x38, 0x3D, 0x46, 0x47, 0x59, 0x5A)
"""The opcodes that describe the call. Those that describe the block would differ on anvil."""
UNARY = (0x15, 0x19, CLZ, CLZ, 0x35)
BINARY = (*range(0x01, 0x08), 0x0A, 0x0B, *range(0x10, 0x15), 0x16, 0x17, 0x18, *range(0x1A, 0x1E))
TERNARY = (0x08, 0x09)
ACCOUNT_QUERIES = (0x31, 0x3B, 0x3F)
P256_GENERATOR = (
    0x6B17D1F2E12C4247F8BCE6E563A440F277037D812DEB33A0F4A13945D898C296,
    0x4FE342E2FE1A7F9B8EE7EB4A7C0F9E162BCE33576B315ECECBB6406837BF51F5,
)
P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
PRECOMPILES = (*range(0x01, 0x12), 0x100)


def apply(opcode: int, *arguments: int | bytes) -> bytes:
    """Like `op`, but with the number of the opcode."""
    operands = b"".join(push(argument) if isinstance(argument, int) else argument for argument in arguments[::-1])
    return operands + bytes((opcode,))


def join_words(*words: int) -> bytes:
    return b"".join(word.to_bytes(32) for word in words)


class Generator:
    """Writes code whose stack is balanced, so that it usually runs to its end."""

    def __init__(self, seed: int, addresses: Sequence[int] = ADDRESSES, nullary: Sequence[int] = NULLARY) -> None:
        self.random = Random(seed)
        self._addresses = addresses
        self._nullary = nullary

    def make_contract(self, index: int, depth: int = 0) -> bytes:
        """Return the code of a contract, which mostly calls those with a higher index."""
        body = b"".join(self._make_statement(index, depth) for _ in range(self.random.randint(2, 4 if depth else 10)))
        endings = {
            op("RETURN", 0, self.random.choice((0, 32, 96))): 12,
            op("REVERT", 0, self.random.choice((0, 32, 96))): 3,
            op("SELFDESTRUCT", self._make_address()): 1,
            self.random.choice((op("INVALID"), op("JUMP", 2**20), op("MLOAD", 2**40), b"\x0c", op("POP"))): 1,
        }
        return body + self.random.choices(list(endings), list(endings.values()))[0]

    def _make_statement(self, index: int, depth: int) -> bytes:
        random = self.random
        value = self._make_value
        slot = random.randrange(4)
        offset = 32 * random.randrange(3)
        kinds: dict[Callable[[], bytes], float] = {
            lambda: op("MSTORE", offset, value()): 4,
            lambda: op("SSTORE", slot, random.choice((0, 1, value()))): 3,
            lambda: op("TSTORE", slot, value()): 1,
            lambda: op("MCOPY", random.randrange(96), random.randrange(96), random.randrange(96)): 0.5,
            lambda: apply(RETURNDATACOPY, offset, 0, random.choice((apply(0x3D), apply(0x3D), 32))): 0.5,
            lambda: apply(0xA0 + (count := random.randrange(5)), 0, offset, *(value() for _ in range(count))): 2,
            lambda: op("MSTORE", 64, self._make_call(index)): 5 if index < CONTRACTS - 1 else 0.1,
            self._make_precompile_call: 2,
            lambda: self._make_creation(index, depth): 1 if depth < 2 else 0,
        }
        return random.choices(list(kinds), list(kinds.values()))[0]()

    def _make_value(self, depth: int = 0) -> int | bytes:
        random = self.random
        if depth == 3 or random.random() < 0.25:
            return random.choice((0, 1, 255, MAX_WORD, 1 << random.randrange(256), random.getrandbits(256)))
        if (arity := random.choice((0, 0, 1, 1, 2, 2, 2, 3))) > 0:
            opcode = random.choice((UNARY, BINARY, TERNARY)[arity - 1])
            return apply(opcode, *(self._make_value(depth + 1) for _ in range(arity)))
        reads = [op(name, random.randrange(4)) for name in ("SLOAD", "TLOAD", "MLOAD")] + [op("KECCAK256", 0, 64)]
        reads += [apply(random.choice(self._nullary)), apply(random.choice(ACCOUNT_QUERIES), self._make_address())]
        return random.choice(reads)

    def _make_address(self) -> int:
        return self.random.choice(self._addresses)

    def _make_call(self, index: int) -> bytes:
        random = self.random
        is_forward = index < CONTRACTS - 1 and random.random() < 0.9
        to = random.choice(self._addresses[index + 1 : CONTRACTS]) if is_forward else self._make_address()
        gas = random.choice((GAS, GAS, 300_000, random.randrange(60_000))) if is_forward else 50_000
        wei = random.choice((0, 0, 0, 7, 2 * BALANCE))
        areas = (0, random.randrange(96), 0, 64)
        calls = [op("CALL", gas, to, wei, *areas)] * 3 + [apply(CALLCODE, gas, to, wei, *areas)]
        return random.choice([*calls, op("DELEGATECALL", gas, to, *areas), op("STATICCALL", gas, to, *areas)])

    def _make_creation(self, index: int, depth: int) -> bytes:
        """Create a contract and call it. The constructor either returns random code or is random itself."""
        code = self.make_contract(index, depth + 1)
        if self.random.random() < 0.6:
            code = b"\x61" + len(code).to_bytes(2) + bytes.fromhex("80600a5f395ff3") + code
        arguments = (self.random.choice((0, 3)), 0, len(code))
        create = self.random.choice((op("CREATE", *arguments), op("CREATE2", *arguments, self.random.randrange(2))))
        return store_code(code) + op("POP", op("CALL", 200_000, create, 0, 0, 32, 0, 32))

    def _make_precompile_call(self) -> bytes:
        address = self.random.choice(PRECOMPILES)
        data = self.make_input(address) if self.random.random() < 0.85 else self.random.randbytes(64)
        gas = self.random.choice((400_000, 400_000, 400_000, self.random.randrange(5_000)))
        return store_code(data) + op("MSTORE", 64, op("STATICCALL", gas, address, 0, len(data), 0, 64))

    def make_input(self, address: int) -> bytes:
        """Return a valid input. For most curves it has the point at infinity, which is all zeros."""
        random = self.random
        word = self.random.getrandbits(255)
        if address == 0x01:
            signature = sign_digest(random.randbytes(32), word.to_bytes(32))
            return join_words(word, signature[64]) + signature[:64]
        if address == 0x0A:  # The zero polynomial is zero everywhere.
            infinity = b"\xc0" + bytes(47)
            return b"\1" + hashlib.sha256(infinity).digest()[1:] + join_words(word >> 8, 0) + 2 * infinity
        if address == 0x100:  # With 1 as both the key and the nonce, r is the generator's x and s is the hash plus r.
            return join_words(word, P256_GENERATOR[0], (word + P256_GENERATOR[0]) % P256_ORDER, *P256_GENERATOR)
        inputs = {
            0x05: join_words(32, 32, 32, word, random.getrandbits(random.randrange(256)), random.getrandbits(256)),
            0x06: join_words(1, 2, 1, 2),
            0x07: join_words(1, 2, word),
            0x08: join_words(1, 2, 0, 0, 0, 0),
            0x09: random.choice((12, 12, 250_000)).to_bytes(4) + random.randbytes(208) + b"\1",
            0x10: join_words(0, word),
            0x11: join_words(0, word, 0, word >> 1),
        }
        inputs |= {0x0B + index: bytes(size) for index, size in enumerate((256, 160, 512, 288, 384))}
        return inputs.get(address) or random.randbytes(random.randrange(100))


class Program(NamedTuple):
    """Contracts that each hold `BALANCE` wei and the value 1 in slot 1, and a transaction that reaches them."""

    seed: int
    codes: dict[bytes, bytes]
    transaction: Transaction


def generate(seed: int) -> Program:
    generator = Generator(seed)
    codes = {(TARGET + index).to_bytes(20): generator.make_contract(index) for index in range(CONTRACTS)}
    random = generator.random
    to = TARGET.to_bytes(20)
    data = random.randbytes(random.choice((0, 4, 68, 68, 2_000)))
    if random.random() < 0.1:
        to = b""
        data = generator.make_contract(0)
    gas = Transaction(gas=0, to=to, data=data).min_gas + random.choice((random.randrange(200_000), *[3_000_000] * 5))
    return Program(seed, codes, Transaction(sender=SENDER, to=to, gas=gas, value=random.choice((0, 5)), data=data))


def run_on_engine(program: Program, tracer: Tracer | None) -> tuple[Execution, Journal]:
    journal = Journal(StateTree())
    journal.set(layout.make_account_key(SENDER), layout.EvmAccount(balance=BALANCE).to_bytes())
    for address, code in program.codes.items():
        for key, value in layout.list_account_entries(address, BALANCE, code):
            journal.set(key, value)
        journal.set(layout.make_storage_key(address, 1), b"\1")
    journal.flush()
    return run_to_end(Engine().execute(journal, ENVIRONMENT, program.transaction, {}, tracer)), journal


def trace_on_anvil(url: str, programs: list[Program], options: Json) -> list[Json]:
    def make_parameters(program: Program) -> object:
        one = to_hex(join_words(1))
        transaction = program.transaction
        common = {"balance": hex(BALANCE), "nonce": "0x1", "stateDiff": {one: one}}
        overrides = {to_hex(address): common | {"code": to_hex(code)} for address, code in program.codes.items()}
        overrides[to_hex(SENDER)] = {"balance": hex(BALANCE)}
        call = {"from": to_hex(SENDER), "to": to_hex(transaction.to) if transaction.to else None}
        call |= {"gas": hex(transaction.gas), "value": hex(transaction.value), "input": to_hex(transaction.data)}
        return [call, "latest", options | {"stateOverrides": overrides}]

    responses = call_batch(url, "debug_traceCall", list(map(make_parameters, programs)), max_seconds=300)
    if errors := [response["error"] for response in responses if "error" in response]:
        raise RuntimeError(f"anvil refused a call: {errors[0]}")
    return [response["result"] for response in responses]


def walk(frame: Json, depth: int = 0) -> Iterator[tuple[Json, int]]:
    """Yield a call and all calls within it, each with its depth."""
    yield frame, depth
    for inner in frame.get("calls", ()):
        yield from walk(inner, depth + 1)


def list_logs(frame: Json) -> Iterator[tuple[str, list[str], str]]:
    """Yield the logs that remain after a call, in order. A log's position is the number of calls before it."""
    calls = frame.get("calls", [])
    for position in () if "error" in frame else range(len(calls) + 1):
        logs = (log for log in frame.get("logs", ()) if int(str(log["position"]), 0) == position)
        yield from ((log["address"], log["topics"], log["data"]) for log in logs)
        yield from list_logs(calls[position]) if position < len(calls) else ()


def list_writes(difference: Json, parent: StateTree) -> dict[str, bytes]:
    """Return the accounts and slots that anvil changed, in our layout."""
    writes = {}
    for name in difference["pre"].keys() | difference["post"].keys():
        address = bytes.fromhex(name[2:])
        before = difference["pre"].get(name, {})
        after = difference["post"].get(name)
        old = layout.read_account(parent, address)
        new = layout.EMPTY_ACCOUNT
        if after is not None:
            code_hash = keccak(bytes.fromhex(after["code"][2:])) if "code" in after else old.code_hash
            new = layout.EvmAccount(
                after.get("nonce", old.nonce), int(after.get("balance", hex(old.balance)), 16), code_hash
            )
        writes[layout.make_account_key(address)] = new.to_bytes()
        for slot, value in (dict.fromkeys(before.get("storage", ()), "0x") | (after or {}).get("storage", {})).items():
            writes[layout.make_storage_key(address, int(slot, 16))] = bytes.fromhex(value[2:]).lstrip(b"\0")
    return {key: value for key, value in writes.items() if value != layout.read_bytes(parent, key)}


def find_difference(program: Program, calls: Json, state: Json) -> str | None:
    """Return the first thing in which our engine differs from anvil's two traces."""
    traced, _ = run_on_engine(program, Tracer(is_parity=False, options=json.dumps(CALL_TRACER), max_bytes=64 << 20))
    plain, journal = run_on_engine(program, None)
    logs = [(to_hex(log.address), list(map(to_hex, log.topics)), to_hex(log.data)) for log in plain.logs]
    writes = {key: value or b"" for key, value in journal.writes.items() if not key.startswith("c/")}
    pairs: dict[str, tuple[object, object]] = {
        "success": (plain.error is None, "error" not in calls),
        "output": (to_hex(plain.output), calls.get("output", "0x")),
        "gas": (plain.gas_used, int(calls["gasUsed"], 16)),
        "logs": (logs, list(list_logs(calls))),
        "state": (writes, list_writes(state, journal.base)),
    }
    expected = calls | {"gas": hex(int(calls["gas"], 16) + program.transaction.intrinsic_gas)}
    for index, frames in enumerate(zip(walk(json.loads(traced.trace)), walk(expected), strict=False)):
        ours, theirs = (frame | {"calls": len(frame.get("calls", ()))} for frame, _ in frames)
        if (error := str(theirs.get("error"))) in ANVIL_ERRORS:
            theirs["error"] = ANVIL_ERRORS[error]
        pairs |= {f"{key} of call {index}": (ours.get(key), theirs.get(key)) for key in sorted(ours | theirs)}
    return next((f"{name}: ours is {a}, anvil's is {b}" for name, (a, b) in pairs.items() if a != b), None)


def list_features(program: Program, calls: Json, state: Json) -> set[str]:
    """Return what a program did when it ran."""
    features = {"failure" if "error" in calls else "success"}
    for frame, depth in walk(calls):
        if "error" in frame:
            features.add("revert" if frame["error"] == "execution reverted" else "halt")
        elif (to := int(frame.get("to") or "0x0", 16)) in PRECOMPILES:
            features.add(f"precompile {to:#05x}")
        elif depth:
            features |= {frame["type"], "depth of 3 or more"} if depth >= 3 else {frame["type"]}
    if any(list_logs(calls)):
        features.add("logs")
    if any("storage" in account for account in state["post"].values()):
        features.add("storage")
    opcodes, _ = run_on_engine(
        program, Tracer(is_parity=False, options='{"disableStack":true,"disableStorage":true}', max_bytes=1 << 30)
    )
    return features | {"CLZ"} if b'"op":"CLZ"' in opcodes.trace else features


def compare(seeds: range) -> tuple[dict[int, str], Counter[str]]:
    """Return the difference for each seed that has one, and the number of programs with each feature."""
    differences = {}
    features = Counter[str]()
    programs = map(generate, seeds)
    with run_anvil(["--hardfork", "osaka"]) as anvil:
        while batch := list(islice(programs, BATCH_SIZE)):
            traces = (trace_on_anvil(anvil.url, batch, options) for options in (CALL_TRACER, STATE_TRACER))
            for program, calls, state in zip(batch, *traces, strict=True):
                features.update(list_features(program, calls, state))
                if difference := find_difference(program, calls, state):
                    differences[program.seed] = difference
    return differences, features


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--programs", type=int, default=2_000)
    parser.add_argument("--first-seed", type=int, default=0)
    options = parser.parse_args()
    differences, features = compare(range(options.first_seed, options.first_seed + options.programs))
    for seed, difference in differences.items():
        print(f"seed {seed}, {difference}")
    for feature, count in sorted(features.items()):
        print(f"{count:6} programs with {feature}")
    print(f"{options.programs - len(differences)} programs agree, {len(differences)} differ")
    return int(bool(differences))


if __name__ == "__main__":
    sys.exit(main())

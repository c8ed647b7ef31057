"""Random call trees on three chains, compared with a model that copies the whole state in place of journals (A45).

Each tree is compiled into one contract. Every frame returns a checksum of all that it and its callees have observed.
"""

import random
from typing import NamedTuple, TypeAlias

from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS, compute_alias
from sequencer.protocol.ethereum.state import list_account_entries, read_account, read_storage
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.accounts import make_evm_state
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import Environment, Tracer, run_to_end
from tests.support.tools import needs_engine

pytestmark = needs_engine

CHAINS = (901, 902, 903)
CONTRACT = b"\x77" * 20
SIGNER = b"\x55" * 20
TREES = 2_000
FACTOR = 1_000_003
MAX_CREATIONS = 3
WEIGHTS = {"store": 6, "tstore": 3, "log": 3, "warm": 3, "observe": 4, "revert": 1.5, "halt": 0.5}
NESTED_WEIGHTS = {"call": 12, "staticcall": 2, "create": 1}
"""`create` runs its body from a constructor, and then fails by returning invalid code."""

State: TypeAlias = dict[tuple[int, str], tuple[int, ...]]
"""The values that each kind of step has left on each chain."""


class Step(NamedTuple):
    kind: str
    value: int
    """The chain of a call, or else the value to write."""
    body: tuple[Step, ...] = ()


def draw_tree(rng: random.Random, depth: int, creations: list[None]) -> tuple[Step, ...]:
    steps = []
    weights = WEIGHTS | (NESTED_WEIGHTS if depth else {})
    for kind in rng.choices(list(weights), list(weights.values()), k=rng.randint(1, 4)):
        if kind not in NESTED_WEIGHTS:
            steps.append(Step(kind, rng.randrange(4)))
        elif kind != "create" or len(creations) < MAX_CREATIONS:  # Each one burns all but 1/64 of the gas.
            creations += [None] * (kind == "create")
            steps.append(Step(kind, rng.choice(CHAINS), draw_tree(rng, depth - 1, creations)))
    return (*steps, Step("observe", 0))


def run_model(
    steps: tuple[Step, ...], chain: int, caller: bytes, state: State, is_static: bool
) -> tuple[int, State] | None:
    """Return the checksum and the new state, or None if the frame fails."""
    checksum = 0
    state = dict(state)
    for kind, value, body in steps:
        seen: list[int] = []
        if kind in ("revert", "halt") or (is_static and kind in ("store", "tstore", "log", "create")):
            return None
        if kind == "observe":
            origin = SIGNER if chain == CHAINS[0] else compute_alias(CHAINS[0], SIGNER)
            seen = [chain, int.from_bytes(caller), int.from_bytes(origin)]
            seen += [state.get((chain, each), (0,))[-1] for each in ("store", "tstore")]
        elif kind in ("call", "staticcall"):
            sender = CONTRACT if value == chain else compute_alias(chain, CONTRACT)
            result = run_model(body, value, sender, state, is_static or kind == "staticcall")
            seen, state = ([1, result[0]], result[1]) if result else ([0, 0], state)
        else:
            seen = [(chain, kind) not in state] if kind == "warm" else []
            state[chain, kind] = (*state.get((chain, kind), ()), value)
        for each in seen:
            checksum = (checksum * FACTOR + each) % 2**256
    return checksum, state


def push(value: int | bytes) -> str:
    return "7f" + (value.rjust(32, b"\0") if isinstance(value, bytes) else value.to_bytes(32)).hex()


def store_bytes(data: bytes) -> str:
    """Return code that puts `data` at the start of the memory."""
    words = range(0, len(data), 32)
    return "".join(push(data[start : start + 32].ljust(32, b"\0")) + push(start) + "52" for start in words)


def compile_tree(steps: tuple[Step, ...], chain: int, code: bytearray) -> bytes:
    """Append a frame's code, which keeps its checksum on the stack, and return the calldata that runs it."""
    mix = "90" + push(FACTOR) + "0201"
    text = "5b5f"
    for kind, value, body in steps:
        if kind == "observe":
            text += "".join(opcode + mix for opcode in ("46", "33", "32", "5f54", "5f5c"))
        elif kind == "warm":  # Whether reading slot 9 costs more than 1,000 gas.
            text += "5a 600954 50 5a 90 03" + push(1_000) + "10" + mix
        elif kind == "create":
            call = store_bytes(compile_tree(body, chain, code)) + "5f5f60205f5f" + push(CONTRACT) + "5af1"
            initcode = bytes.fromhex(call + "60ef5f53 60015ff3")
            text += store_bytes(initcode) + push(len(initcode)) + "5f5ff050"
        elif kind in ("call", "staticcall"):
            to = CONTRACT
            data = compile_tree(body, value, code)
            result = 512
            if value != chain:
                data = encode_call(f"{kind}(uint256,address,bytes)", value, to, data)
                to = CALLS_ADDRESS
                result = 576
            text += store_bytes(data) + "5f" + push(result) + "52" + push(96) + push(512) + push(len(data)) + "5f"
            text += ("5f" + push(to) + "5a60031c f1") if kind == "call" else (push(to) + "5a60031c fa")
            text += mix + push(result) + "51" + mix
        else:
            endings = {"store": "5f55", "tstore": "5f5d", "log": "5f5fa1", "revert": "5f5ffd", "halt": "fe"}
            text += push(value) + endings[kind]
    offset = len(code)
    code += bytes.fromhex(text + "5f52 60205ff3")
    return offset.to_bytes(32)


def test_A45_random_call_trees_agree_with_the_model() -> None:
    base = StateTree().update(make_evm_state(has_public_keys=False))
    changed_both = 0
    for seed in range(TREES):
        steps = draw_tree(random.Random(seed), 4, [])
        code = bytearray.fromhex("5f3556")
        data = compile_tree(steps, CHAINS[0], code)
        chains = {chain: (Journal(base), Environment(chain, 1, 1, 2**62, base_fee=0)) for chain in CHAINS}
        for journal, _ in chains.values():
            for key, value in list_account_entries(CONTRACT, code=bytes(code)):
                journal.set(key, value)
        transaction = Transaction(sender=SIGNER, to=CONTRACT, data=data, gas=2**61)
        tracer = Tracer(False, '{"tracer": "callTracer"}', 1 << 24) if seed % 10 == 0 else None

        execution = run_to_end(Engine().execute(*chains[CHAINS[0]], transaction, {}, tracer, chains.get))

        checksum, state = run_model(steps, CHAINS[0], SIGNER, {}, False) or (None, {})
        assert (None if execution.error else int.from_bytes(execution.output)) == checksum, seed
        logs = {CHAINS[0]: execution.logs, **dict(execution.remote_logs)}
        for chain, (journal, _) in chains.items():
            stored = state.get((chain, "store"), (0,))[-1]
            creations = len(state.get((chain, "create"), ()))
            topics = tuple(int.from_bytes(log.topics[0]) for log in logs.get(chain, ()))
            found = read_storage(journal, CONTRACT, 0), read_account(journal, CONTRACT).nonce - 1, topics
            assert found == (stored, creations, state.get((chain, "log"), ())), seed
            assert chain == CHAINS[0] or (chain in logs) == any(found), seed
        changed_both += len(execution.remote_logs) == 2
    assert changed_both > TREES // 20

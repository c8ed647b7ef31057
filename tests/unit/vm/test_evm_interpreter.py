"""Hostile bytecode raises no Python error, uses bounded memory and runs in slices (A34)."""

from __future__ import annotations

import gc
import logging
import subprocess
import sys
import tracemalloc
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import pytest
from sequencer.vm.evm.pyevm import computation
from sequencer.vm.evm.pyevm.interpreter import execute_transaction
from sequencer.vm.evm.pyevm.state import TransactionState

from scripts.benchmarks.hostile_bytecode import measure
from scripts.benchmarks.hostile_programs import (
    GAS,
    HELPER,
    LARGE,
    MAX_CODE_BYTES,
    MAX_WORD,
    PROGRAMS,
    TARGET,
    Program,
    call,
    op,
    push,
    store,
    store_code,
)
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.transaction import MAX_INITCODE_BYTES, Transaction
from sequencer.protocol.parameters import MAX_ITEM_GAS
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.vm.evm.execution import GAS_PER_SLICE, Environment, Execution, Sliced, run_to_end

SENDER = b"\xaa" * 20
ENVIRONMENT = Environment(chain_id=901, number=1, timestamp=1, gas_limit=MAX_ITEM_GAS)
ENOUGH_FOR_FULL_DEPTH = 10**14
"""Each call keeps 1/64 of its gas, so a transaction within `MAX_ITEM_GAS` nests only about 450 calls."""


class Run(NamedTuple):
    execution: Execution
    slices: int
    journal: Journal


def start(program: Program, gas: int, environment: Environment = ENVIRONMENT) -> tuple[Sliced[Execution], Journal]:
    entries = dict(layout.list_account_entries(SENDER, 10**30))
    for address, code in program.contracts.items():
        entries.update(layout.list_account_entries(address, 1_000, code))
    journal = Journal(build_tree(entries.items()))
    transaction = Transaction(sender=SENDER, to=TARGET.to_bytes(20), gas=gas, max_fee_per_gas=MIN_BASE_FEE)
    return execute_transaction(journal, environment, transaction, {}), journal


def run(program: Program | bytes, gas: int = 1_000_000, environment: Environment = ENVIRONMENT) -> Run:
    (task, journal), slices = start(Program(program) if isinstance(program, bytes) else program, gas, environment), 1
    try:
        while True:
            next(task)
            slices += 1
    except StopIteration as stop:
        return Run(stop.value, slices, journal)


def call_precompile(address: int, data: bytes, environment: Environment = ENVIRONMENT) -> bytes | None:
    """Return the first 32 bytes of the output, padded with 0xff, or None if the call failed."""
    is_success = op("STATICCALL", 500_000, address, 0, len(data), 4_096, 32)
    code = store_code(data) + op("MSTORE", 4_096, MAX_WORD) + op("MSTORE", 4_128, is_success) + op("RETURN", 4_096, 64)
    output = run(code, environment=environment).execution.output
    return output[:32] if output[-1] else None


def encode_words(*words: int) -> bytes:
    return b"".join(word.to_bytes(32) for word in words)


@pytest.fixture
def without_garbage_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.parametrize(("count", "error"), [(24_000, None), (24_001, "invalid jump destination")])
def test_A34_jump_past_a_long_run_of_push_opcodes_is_analysed(count: int, error: str | None) -> None:
    assert run(op("JUMP", 4 + count) + b"\x60" * count + op("JUMPDEST")).execution.error == error


@pytest.mark.parametrize(
    "recurse",
    [
        op("CALL", GAS, op("ADDRESS"), 0, 0, 0, 0, 0),
        op("DELEGATECALL", GAS, op("ADDRESS"), 0, 0, 0, 0),
        op("CREATE", 0, 0, op("CODESIZE")),
        op("CREATE2", 0, 0, op("CODESIZE"), 0),
    ],
    ids=["call", "delegatecall", "create", "create2"],
)
def test_A34_recursion_stops_after_1024_nested_frames(recurse: bytes) -> None:
    code = op("CODECOPY", 0, 0, op("CODESIZE")) + op("LOG0", 0, 0) + recurse
    execution = run(code, ENOUGH_FOR_FULL_DEPTH).execution
    assert (execution.error, len(execution.logs)) == (None, 1_025)


def test_A34_deep_recursion_works_in_a_worker_thread() -> None:
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(run, op("LOG0", 0, 0) + call(op("ADDRESS")), ENOUGH_FOR_FULL_DEPTH).result()
    assert len(result.execution.logs) == 1_025


def test_logs_keep_their_order_and_a_failed_call_drops_those_of_its_callees() -> None:
    helpers = op("LOG0", 0, 2), call(HELPER) + op("LOG0", 0, 9) + op("REVERT", 0, 0)
    code = op("LOG0", 0, 1) + call(HELPER) + call(HELPER + 1) + op("LOG0", 0, 3)
    assert [len(log.data) for log in run(Program(code, helpers)).execution.logs] == [1, 2, 3]


@pytest.mark.parametrize(("ending", "nonce", "value"), [(op("STOP"), 0, 0), (op("REVERT", 0, 0), 1, 7)])
def test_selfdestruct_deletes_a_new_contract_unless_its_caller_reverts(ending: bytes, nonce: int, value: int) -> None:
    runtime = op("SELFDESTRUCT", 0)
    initcode = op("SSTORE", 1, 7) + store_code(runtime) + op("RETURN", 0, len(runtime))
    code = store_code(initcode) + op("MSTORE", 0, op("CREATE", 0, 0, len(initcode)))
    helper = call(op("CALLDATALOAD", 0)) + ending
    execution, _, journal = run(Program(code + call(HELPER, 32) + op("RETURN", 12, 20), (helper,)))
    assert len(execution.output) == 20
    assert layout.read_account(journal, execution.output).nonce == nonce
    assert layout.read_storage(journal, execution.output, 1) == value


@pytest.mark.parametrize(("size", "error"), [(MAX_INITCODE_BYTES, None), (MAX_INITCODE_BYTES + 1, "out of gas")])
def test_oversized_initcode_halts_even_if_the_creator_lacks_the_value(size: int, error: str | None) -> None:
    assert run(op("CREATE", MAX_WORD, 0, size)).execution.error == error


def test_modexp_of_an_empty_base_with_exponent_zero_is_one() -> None:
    assert call_precompile(5, encode_words(0, 0, 32, 7)) == encode_words(1)


@pytest.mark.parametrize("has_slow_precompiles", [False, True])
@pytest.mark.parametrize("lengths", [(MAX_WORD, 1, 1), (1, MAX_WORD, 1), (1, 1, MAX_WORD), (2**40, 0, 0)])
def test_A34_modexp_with_huge_lengths_fails(lengths: tuple[int, ...], has_slow_precompiles: bool) -> None:
    environment = ENVIRONMENT._replace(has_slow_precompiles=has_slow_precompiles)
    assert call_precompile(5, encode_words(*lengths), environment) is None


@pytest.mark.parametrize(
    ("address", "data"), [(5, encode_words(513, 1, 1)), (5, encode_words(1, 33, 1)), (8, b""), (9, bytes(213))]
)
def test_A34_slow_precompile_fails_unless_the_genesis_enables_it(address: int, data: bytes) -> None:
    assert call_precompile(address, data) is None
    assert call_precompile(address, data, ENVIRONMENT._replace(has_slow_precompiles=True)) is not None


@pytest.mark.parametrize("signature", [(27, 0, 1), (27, 1, 0), (27, MAX_WORD, 1), (27, 5, 1), (29, 1, 1), (0, 0, 0)])
def test_ecrecover_of_an_invalid_signature_succeeds_without_output(signature: tuple[int, ...]) -> None:
    assert call_precompile(1, encode_words(1, *signature)) == encode_words(MAX_WORD)


def test_ripemd160_does_not_need_openssl(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("hashlib.new")
    assert call_precompile(3, b"abc") == encode_words(0x8EB208F7E05D987A9B044A8E98C6B087F15A0BFC)


def test_A34_memory_expansion_counts_towards_the_pause() -> None:
    execution, slices, _ = run(b"".join(op("MLOAD", size) for size in range(0, LARGE, 1_000)), MAX_ITEM_GAS)
    assert slices > execution.gas_spent // (2 * GAS_PER_SLICE) > 40


def test_A34_gas_that_a_call_passes_on_does_not_count_towards_the_pause() -> None:
    assert run(Program(call(HELPER) * 20, (op("STOP"),))).slices == 1


def test_A34_copying_the_input_of_calls_counts_towards_the_pause() -> None:
    assert run(Program(call(HELPER, LARGE) * 100, (op("STOP"),)), MAX_ITEM_GAS).slices > 3


def test_A34_each_ecmul_ends_its_slice() -> None:
    assert run(store(1, 2, 3) + call(7, 96) * 10).slices == 11


@pytest.mark.usefixtures("without_garbage_collection")
@pytest.mark.parametrize("helper", [op("POP"), op("INVALID"), op("REVERT", 0, 0), op("STOP")])
def test_A34_finished_calls_release_their_input_at_once(helper: bytes) -> None:
    tracemalloc.start()
    try:
        assert run(Program(call(HELPER, LARGE, gas=10) * 100, (helper,)), MAX_ITEM_GAS).execution.error is None
        assert tracemalloc.get_traced_memory()[1] < 10 * LARGE
    finally:
        tracemalloc.stop()


def test_A34_transaction_analyses_each_code_once_even_if_the_shared_cache_overflows() -> None:
    helpers = tuple(op("JUMP", 3) + op("JUMPDEST") + push(number) for number in range(300))
    code = b"".join(call(HELPER + number) for number in range(len(helpers))) * 3
    computation._find_instructions.cache_clear()
    assert run(Program(code, helpers), MAX_ITEM_GAS).execution.error is None
    assert computation._find_instructions.cache_info().misses == len(helpers)


@pytest.mark.parametrize(("gas", "is_loaded"), [(2_608, False), (2_609, True)])
def test_A34_extcodecopy_loads_no_code_that_it_cannot_pay_for(gas: int, is_loaded: bool) -> None:
    program = Program(op("EXTCODECOPY", HELPER, 0, 0, 0), (op("STOP"),))
    with patch.object(layout, "read_code", wraps=layout.read_code) as read_code:
        assert (run(program, 21_000 + gas).execution.error is None) == is_loaded
    assert read_code.call_count == 1 + is_loaded


def test_A34_slots_with_the_same_integer_hash_do_not_collide_in_any_table() -> None:
    state = TransactionState(Journal(StateTree()), ENVIRONMENT, {}, lambda: None)
    for slot in range(0, 100 * sys.hash_info.modulus, sys.hash_info.modulus):
        state.mark_storage_warm(SENDER, slot)
        state.set_transient_storage(SENDER, slot, b"\1")
        state.set_storage(SENDER, slot, 1)
    assert len(set(map(hash, state.accounts.scratch.values))) == 200
    assert len(set(map(hash, state.accounts._original[SENDER]))) == 100


@pytest.mark.usefixtures("without_garbage_collection")
def test_abandoned_transaction_releases_its_frames(monkeypatch: pytest.MonkeyPatch) -> None:
    frames = weakref.WeakSet[computation.Computation]()
    monkeypatch.setattr(computation.Computation, "add_log_entry", lambda frame, **_: frames.add(frame))
    task, _ = start(Program(op("LOG0", 0, 0) + call(op("ADDRESS"))), MAX_ITEM_GAS)
    next(task)
    assert len(frames) > 10
    task.close()
    assert not frames


def test_interleaved_transactions_do_not_affect_each_other() -> None:
    program = PROGRAMS["logs_with_topics"]
    (first, _), (second, _) = start(program, 300_000), start(program, 400_000)
    for _ in range(3):
        next(first), next(second)
    assert [run_to_end(first), run_to_end(second)] == [run(program, gas).execution for gas in (300_000, 400_000)]


def test_A34_python_error_is_not_turned_into_a_revert(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "read_storage", lambda *_: 1 // 0)
    with pytest.raises(ZeroDivisionError):
        run(Program(call(HELPER), (op("SLOAD", 0),)))


def test_py_evm_logs_nothing_under_a_verbose_root_logger(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(1)
    assert run(op("CREATE", MAX_WORD, 0, 0) + op("SELFDESTRUCT", 0)).execution.error is None
    assert not caplog.records
    assert not logging.getLogger("eth.gas.GasMeter").isEnabledFor(logging.DEBUG)


def test_loading_py_evm_leaves_a_safe_recursion_limit_and_no_log_handler() -> None:
    script = "import logging, sys, sequencer.vm.evm.pyevm.interpreter\n"
    script += "print(sys.getrecursionlimit(), logging.root.handlers, logging.getLoggerClass().__name__)"
    assert subprocess.check_output([sys.executable, "-c", script], text=True, timeout=60) == "12288 [] Logger\n"


def generate_code(rng: Random) -> bytes:
    """Return random instructions whose operands are often boundary values, precompiles or known contracts."""
    operands = [*range(11), 0, 0, 31, 32, 33, 192, 213, 50_000, TARGET, HELPER, 2**63, 2**64, 2**255, MAX_WORD]
    opcodes = [*range(0x60), *range(0x7F, 0xA5), *[0xF0, 0xF1, 0xF2, 0xF3, 0xF4, 0xF5, 0xFA, 0xFD, 0xFF] * 6]
    code = store(*rng.choices(operands, k=6))
    for _ in range(rng.randrange(1, 12)):
        code += b"".join(map(push, rng.choices(operands, k=7))) + bytes((rng.choice(opcodes),))
    return code[: rng.randrange(len(code) // 2, 2 * len(code))]


@pytest.mark.parametrize("seeds", [range(300), pytest.param(range(300, 5_000), marks=pytest.mark.slow)], ids=str)
def test_A34_random_programs_end_with_a_result_and_create_no_ether(seeds: range) -> None:
    errors = set()
    for seed in seeds:
        rng = Random(seed)
        execution, _, journal = run(Program(generate_code(rng), (generate_code(rng),)), 300_000)
        keys = [key for key, _ in journal.base.update(journal.writes).get_entries() if key.startswith("a/")]
        total = sum(layout.read_account(journal, bytes.fromhex(key[2:])).balance for key in keys)
        assert total <= 10**30 + 2_000 - execution.gas_used * MIN_BASE_FEE, seed
        assert 0 < execution.gas_used <= execution.gas_spent <= 300_000, seed
        errors.add(execution.error)
    assert {None, "out of gas", "invalid opcode", "execution reverted"} <= errors


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_A34_hostile_program_is_included_and_runs_in_slices(name: str) -> None:
    program = PROGRAMS[name]
    assert all(len(code) <= MAX_CODE_BYTES for code in program.contracts.values())
    is_large = name.startswith(("large", "calls_to")) or name in ("sha256", "ripemd160")
    gas = 2_700_000 if is_large else 5_300_000 if name == "logs_in_a_deep_call" else 400_000
    block, slices = measure(program.contracts, [gas])
    (receipt,) = block.transactions
    assert receipt.is_success
    # One instruction is never split, and those of the large programs cost many slices' gas.
    assert len(slices) >= (4 if is_large else receipt.gas_used // (4 * GAS_PER_SLICE) + 1)

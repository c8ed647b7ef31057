"""Hostile bytecode raises no Python error, uses bounded memory and runs in slices (A34)."""

from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import NamedTuple

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed, decode_dss_signature
from cryptography.hazmat.primitives.hashes import SHA256

from scripts.support.hostile_programs import (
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
from scripts.support.slices import measure_slices
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.console import CONSOLE_ADDRESS, MAX_CONSOLE_BYTES, MAX_CONSOLE_CALLS
from sequencer.protocol.ethereum.hashing import compute_portable_keccak, keccak
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.ethereum.trie import compute_list_root, compute_trie_root
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import build_tree
from sequencer.vm.extensions.ethereum.engine import Engine
from sequencer.vm.extensions.ethereum.execution import GAS_PER_SLICE, Environment, Execution, Sliced, Tracer, run_to_end
from tests.support.core.evm import MAX_ITEM_GAS
from tests.support.tools import needs_engine

pytestmark = needs_engine
ENGINE = Engine()
SENDER = b"\xaa" * 20
ENVIRONMENT = Environment(chain_id=901, number=1, timestamp=1, gas_limit=MAX_ITEM_GAS)
ENOUGH_FOR_FULL_DEPTH = 10**14
"""Each call keeps 1/64 of its gas, so a transaction within `MAX_ITEM_GAS` nests only about 450 calls."""


class Run(NamedTuple):
    execution: Execution
    slices: int
    journal: Journal


def start(
    program: Program, gas: int, engine: Engine = ENGINE, tracer: Tracer | None = None
) -> tuple[Sliced[Execution], Journal]:
    entries = dict(layout.list_account_entries(SENDER, 10**30))
    for address, code in program.contracts.items():
        entries.update(layout.list_account_entries(address, 1_000, code))
    journal = Journal(build_tree(entries.items()))
    transaction = Transaction(sender=SENDER, to=TARGET.to_bytes(20), gas=gas, max_fee_per_gas=MIN_BASE_FEE)
    return engine.execute(journal, ENVIRONMENT, transaction, {}, tracer), journal


def run(program: Program | bytes, gas: int = 1_000_000) -> Run:
    task, journal = start(Program(program) if isinstance(program, bytes) else program, gas)
    slices = 1
    try:
        while True:
            next(task)
            slices += 1
    except StopIteration as stop:
        return Run(stop.value, slices, journal)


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


def test_A34_memory_expansion_counts_towards_the_pause() -> None:
    execution, slices, _ = run(b"".join(op("MLOAD", size) for size in range(0, LARGE, 1_000)), MAX_ITEM_GAS)
    assert slices > execution.gas_spent // (2 * GAS_PER_SLICE) > 8


def test_A34_gas_that_a_call_passes_on_does_not_count_towards_the_pause() -> None:
    assert run(Program(call(HELPER) * 20, (op("STOP"),))).slices == 1


def test_interleaved_transactions_do_not_affect_each_other() -> None:
    program = PROGRAMS["logs_with_topics"]
    first, _ = start(program, 600_000)
    second, _ = start(program, 700_000)
    for _ in range(3):
        next(first), next(second)
    assert [run_to_end(first), run_to_end(second)] == [run(program, gas).execution for gas in (600_000, 700_000)]


def test_A34_python_error_is_not_turned_into_a_revert(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "make_storage_key", lambda *_: 1 // 0)
    with pytest.raises(ZeroDivisionError):
        run(Program(call(HELPER), (op("SLOAD", 0),)))


def test_A34_abandoned_transaction_writes_nothing() -> None:
    task, journal = start(Program(op("SSTORE", 0, 1) + op("LOG0", 0, 0) + call(op("ADDRESS"))), MAX_ITEM_GAS)
    next(task)
    task.close()
    assert not journal.writes


def test_A34_expensive_precompile_lets_the_caller_pause_and_gives_the_same_result() -> None:
    rounds = 10_000_000
    program = Program(op("MSTORE", 0, rounds << 224) + op("STATICCALL", GAS, 9, 0, 213, 0, 64) + op("RETURN", 0, 64))
    blocking = run(program, MAX_ITEM_GAS)
    task, _ = start(program, MAX_ITEM_GAS, Engine(wait_seconds=0))
    for _ in range(blocking.slices + 3):
        next(task)
    assert run_to_end(task) == blocking.execution
    assert blocking.execution.gas_used > rounds


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("{}", op("JUMPDEST") + op("JUMP", 0)),
        ('{"enableMemory": true}', op("MLOAD", LARGE) + op("JUMPDEST") * 10),
        ('{"tracer": "callTracer"}', call(HELPER, LARGE) * 10),
    ],
)
def test_trace_that_outgrows_its_limit_ends_the_run_with_an_error(options: str, code: bytes) -> None:
    assert run_to_end(start(Program(op("STOP")), MAX_ITEM_GAS, tracer=Tracer(False, options, 1 << 20))[0]).trace
    with pytest.raises(LocalError) as raised:
        run_to_end(start(Program(code), MAX_ITEM_GAS, tracer=Tracer(False, options, 1 << 20))[0])
    assert raised.value.check == "trace.size"


@pytest.mark.parametrize(
    "program",
    [
        Program(op("MCOPY", 0, 0, 100_000) * 10),
        Program(op("CODECOPY", 0, 0, 100_000) * 10),
        Program(op("EXTCODECOPY", HELPER, 0, 0, 100_000) * 10),
        Program(call(HELPER) * 50, (bytes(MAX_CODE_BYTES),)),
    ],
    ids=["mcopy", "codecopy", "extcodecopy", "calls"],
)
def test_vm_trace_counts_written_memory_and_the_code_of_each_call_towards_its_limit(program: Program) -> None:
    with pytest.raises(LocalError) as raised:
        run_to_end(start(program, MAX_ITEM_GAS, tracer=Tracer(True, '["vmTrace"]', 1 << 20))[0])
    assert raised.value.check == "trace.size"


@pytest.mark.parametrize(
    ("is_parity", "options", "code"),
    [
        (False, '{"limit": 5}', op("JUMPDEST") + op("JUMP", 0)),
        (False, "{}", (op("SLOAD", 0) + op("POP")) * 500),
        (True, '["vmTrace"]', op("MCOPY", 0, 0, 2**40)),
    ],
    ids=["steps beyond the limit", "one slot read often", "a copy that runs out of gas"],
)
def test_trace_does_not_count_what_it_does_not_record(is_parity: bool, options: str, code: bytes) -> None:
    assert run_to_end(start(Program(code), 1_000_000, tracer=Tracer(is_parity, options, 1 << 20))[0]).trace


@needs_engine
@pytest.mark.parametrize("size", [0, 1, 135, 136, 137, 1_000])
def test_native_hashes_and_roots_equal_the_portable_ones(size: int) -> None:
    values = [Random(index).randbytes(1 + index % 70) for index in range(size)]
    assert keccak is not compute_portable_keccak
    assert keccak(b"".join(values)[:size]) == compute_portable_keccak(b"".join(values)[:size])
    assert compute_list_root(values) == compute_trie_root((rlp.encode(i), value) for i, value in enumerate(values))


def generate_code(rng: Random) -> bytes:
    """Return random instructions whose operands are often boundary values, precompiles or known contracts."""
    operands = [*range(18), 0x100, 0, 0, 31, 32, 33, 192, 213, 50_000, TARGET, HELPER, 2**63, 2**64, 2**255, MAX_WORD]
    opcodes = [*range(0x60), *range(0x7F, 0xA5), *[0xF0, 0xF1, 0xF2, 0xF3, 0xF4, 0xF5, 0xFA, 0xFD, 0xFF] * 6]
    code = store(*rng.choices(operands, k=6))
    for _ in range(rng.randrange(1, 12)):
        code += b"".join(map(push, rng.choices(operands, k=7))) + bytes((rng.choice(opcodes),))
    return code[: rng.randrange(len(code) // 2, 2 * len(code))]


@pytest.mark.parametrize("seeds", [range(300), range(300, 5_000)], ids=str)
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


@pytest.mark.parametrize("name", PROGRAMS)
def test_A34_hostile_program_is_included_and_runs_in_slices(name: str) -> None:
    program = PROGRAMS[name]
    assert all(len(code) <= MAX_CODE_BYTES for code in program.contracts.values())
    is_large = name.startswith(("large", "calls_to")) or name in ("sha256", "ripemd160")
    gas = 2_700_000 if is_large else 5_300_000 if name == "logs_in_a_deep_call" else 1_200_000
    block, slices = measure_slices(program.contracts, [gas])
    (receipt,) = block.transactions
    assert receipt.is_success
    # One instruction is never split, and those of the large programs cost many slices' gas.
    assert len(slices) >= (4 if is_large else receipt.gas_used // (4 * GAS_PER_SLICE) + 1)


@pytest.mark.parametrize("limit", [MAX_CODE_BYTES, 1 << 20])
def test_environment_limits_code_and_init_code_at_a_base_fee_of_zero(limit: int) -> None:
    environment = ENVIRONMENT._replace(max_code_bytes=limit, base_fee=0)
    journal = Journal(build_tree(()))

    def send(data: bytes, to: bytes = b"") -> Execution:
        transaction = Transaction(sender=SENDER, to=to, data=data, gas=10**9)
        return run_to_end(ENGINE.execute(journal, environment, transaction, {}))

    ending = op("JUMPDEST") + op("MSTORE", 0, op("CODESIZE")) + op("RETURN", 0, 32)
    code = op("JUMP", limit - len(ending)).ljust(limit - len(ending), b"\0") + ending
    assert send((op("CODECOPY", 0, 32, limit) + op("RETURN", 0, limit)).ljust(32, b"\0") + code).error is None
    assert int.from_bytes(send(b"", keccak(rlp.encode((SENDER, 0)))[12:]).output) == limit
    assert send(op("RETURN", 0, limit + 1)).error == "max code size exceeded"
    assert send(op("CREATE", 0, 0, 2 * limit)).error is None
    assert send(op("CREATE", 0, 0, 2 * limit + 1)).error == "max initcode size exceeded"


def test_p256_precompile_accepts_both_forms_of_a_signature_and_nothing_altered() -> None:
    curve = ec.SECP256R1()
    digest = keccak(b"message")
    key = ec.derive_private_key(3**100, curve)
    order = curve.group_order
    r, s = decode_dss_signature(key.sign(digest, ec.ECDSA(Prehashed(SHA256()))))
    point = key.public_key().public_numbers()

    def verify(*words: int) -> bytes:
        check = store(int.from_bytes(digest), *words) + op("STATICCALL", GAS, 0x100, 0, 160, 160, 32)
        return run(check + op("RETURN", 160, 32)).execution.output

    assert verify(r, s, point.x, point.y) == verify(r, order - s, point.x, point.y) == (1).to_bytes(32)
    for signature in ((r + 1, s), (0, s), (r, 0), (order, s), (r, order)):
        assert verify(*signature, point.x, point.y) == bytes(32)
    assert verify(r, s, point.x, point.y + 1) == verify(r, s, 0, 0) == bytes(32)


@pytest.mark.parametrize(("size", "recorded"), [(0, MAX_CONSOLE_CALLS), (MAX_CONSOLE_BYTES // 2, 2)])
def test_console_output_is_bounded_and_changes_no_result(size: int, recorded: int) -> None:
    program = Program(call(int.from_bytes(CONSOLE_ADDRESS), size) * (recorded + 3))
    execution = run_to_end(start(program, 1_000_000, Engine(records_console=True))[0])
    assert execution.console == (((ENVIRONMENT.chain_id, bytes(size)),) * recorded, 3)
    assert execution._replace(console=None) == run(program).execution

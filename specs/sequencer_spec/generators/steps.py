"""Vectors for running one step from a witness (W9)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from hashlib import sha256
from itertools import count, islice
from typing import Any

import rlp
from eth_hash.auto import keccak

from sequencer_spec.encoding import U64_MAX, decode, encode
from sequencer_spec.evm_blocks import decode_header
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.rollup import Account, make_evm_rollup
from sequencer_spec.execution.evm.transactions import CodeResult, RunCode
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.security.evm_steps import run_evm_step
from sequencer_spec.execution.security.steps import WITHDRAWAL_TOPIC, StepRun, run_step
from sequencer_spec.execution.security.witness import MAX_LOAD, MAX_WITNESS_SIZE, PartialTree, measure_nodes
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.code_results import CODE_DESCRIPTION, read_results, record_results, render_results
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, PROGRAMS, run_program
from sequencer_spec.generators.execution.network import balance, change_rollup
from sequencer_spec.generators.execution.scenario import leg, op, ref
from sequencer_spec.generators.execution.security.network import make_secured_genesis
from sequencer_spec.generators.execution.wrappers import REMOTE, make_plain_leg
from sequencer_spec.generators.inbox import add_l1
from sequencer_spec.generators.plugins import PLUGIN_DESCRIPTION, PLUGIN_VMS
from sequencer_spec.generators.samples import ALICE, ALPHA, BOB, EXTERNAL, to_wire
from sequencer_spec.hashing import ZERO_DIGEST, Tag
from sequencer_spec.state_tree import get_digit, list_preimages
from sequencer_spec.types.bundle import Condition, HeightWindow, Leg, NonceIs, Operation
from sequencer_spec.types.genesis import EVM_VM, Genesis, Plugin, Security
from sequencer_spec.types.primitives import RollupId
from sequencer_spec.types.steps import Step

_SECURED = replace(samples.GENESIS.get_rollup(EXTERNAL), gas_per_second=4_000_000, security=Security.OPTIMISTIC)
_WITHOUT_L1 = replace(samples.GENESIS, rollups=(samples.GENESIS.rollups[0], _SECURED))
_GENESIS = add_l1(_WITHOUT_L1)
_PAYEE = b"\x77" * 20
_STATE: State = {balance(ALICE): 100, balance(ALICE, "eth"): 10**7, **{f"kv/{index}": 1 for index in range(30)}}


def _run(tree: PartialTree, step: Step, rollup: RollupId, genesis: Genesis, run_code: RunCode) -> StepRun:
    if genesis.get_rollup(rollup).vm == EVM_VM:
        return run_evm_step(tree, step, rollup, genesis, run_code)
    table = RollupTable.from_genesis(genesis)
    if plugin := PLUGIN_VMS.get(table.vms[rollup]):
        table = replace(table, vms={**table.vms, rollup: plugin.base}, plugins={rollup: plugin})
    return run_step(tree, step, rollup, table)


@samples.report_validity
def _replay(given: Json) -> Json:
    witness = [*map(from_hex, given["witness"]), *[bytes(given["filler"]["length"])] * given["filler"]["count"]]
    tree = PartialTree.from_witness(from_hex(given["root"]), witness)
    step = decode(from_hex(given["step"]), Step)
    result, reason, _ = _run(tree, step, given["rollup"], samples.read_genesis(given), read_results(given))
    loaded = sorted({to_hex(sha256(preimage).digest()) for preimage in tree.loaded})
    return {"result": to_wire(result), "reason": reason, "load": measure_nodes(tree.loaded), "loaded": loaded}


def _on_secured(*parts: Condition | Operation) -> Leg:
    return leg(EXTERNAL, *parts)


def _make_step(*legs: Leg) -> Step:
    return Step(samples.make_bundle(*legs), None, 5, 5_000)


def _make_case(
    name: str,
    rules: str,
    step: Step,
    witness: Sequence[bytes],
    expect: str = "",
    genesis: Genesis = _GENESIS,
    filler: tuple[int, int] = (0, 0),
    rollup: RollupId = EXTERNAL,
    code_results: Mapping[bytes, CodeResult] = {},
) -> Case:
    """Return a case whose root is the first node's. `expect` is the start of its reason, or "invalid"."""
    root = sha256(witness[0]).digest() if witness else ZERO_DIGEST
    given: Json = {"genesis": to_wire(genesis), "rollup": rollup, "root": to_hex(root), "step": to_wire(step)}
    given |= {"witness": [*map(to_hex, witness)], "filler": {"count": filler[0], "length": filler[1]}}
    given |= render_results(code_results)
    reason = _replay(given).get("reason", "invalid")
    assert reason.startswith(expect) if expect else not reason, f"{name}: got {reason}"
    return Case(name, rules, given, bool(expect))


def _make_witness(state: State, step: Step) -> list[bytes]:
    tree = PartialTree.from_state(state)
    run_step(tree, step, EXTERNAL, RollupTable.from_genesis(_GENESIS))
    return tree.loaded


def _make_bucket(*entries: tuple[object, object]) -> bytes:
    return Tag.STATE_BUCKET.value + encode(entries)


def _stack_branches(depth: int, bottom: Sequence[bytes] = ()) -> list[bytes]:
    """Return a tree that no state has, because all 16 children of each branch are the same node."""
    nodes = list(bottom)
    for _ in range(depth):
        nodes.insert(0, Tag.STATE_NODE.value + 16 * (sha256(nodes[0]).digest() if nodes else ZERO_DIGEST))
    return nodes


def _list_result_cases() -> Iterator[Case]:
    send = op("send", ALPHA, "usd", BOB, 5)
    withdraw = op("withdraw", _PAYEE, 10**6)
    pay = op("transfer", "usd", BOB, 5)
    rows: list[tuple[str, str, Sequence[Leg], str]] = [
        ("A transfer gives the next root", "W9.1 W9.3", [_on_secured(NonceIs(ALICE, 0), pay)], ""),
        ("A step has its own height", "W9.1", [_on_secured(HeightWindow(5, 5), pay)], ""),
        ("Legs on other rollups do not run", "W9.1", [leg(ALPHA, op("nothing")), _on_secured(pay)], ""),
        (
            "A leg gets the output of an earlier one",
            "W9.1",
            [_on_secured(pay), _on_secured(op("add", "kv/0", ref(0, "amount")))],
            "",
        ),
        (
            "A failed leg makes the whole step void",
            "W9.6",
            [_on_secured(pay), _on_secured(op("transfer", "usd", BOB, 96))],
            "INSUFFICIENT@legs[1]",
        ),
        ("A send is a transfer", "W9.3 W9.5", [_on_secured(pay, send)], ""),
        ("A withdrawal is a transfer", "W9.5", [_on_secured(pay, withdraw)], ""),
        ("A second send makes the step void", "W9.6", [_on_secured(send, send)], "TOO_MANY_TRANSFERS@legs[0]"),
        (
            "A second withdrawal to the same payee makes the step void",
            "W9.6",
            [_on_secured(withdraw, withdraw)],
            "TOO_MANY_TRANSFERS@legs[0]",
        ),
        (
            "A transfer in a second leg makes the step void",
            "W9.6",
            [_on_secured(send), _on_secured(withdraw)],
            "TOO_MANY_TRANSFERS@legs[1]",
        ),
        (
            "A small withdrawal makes the step void",
            "W9.6",
            [_on_secured(op("withdraw", _PAYEE, 10**6 - 1))],
            "BELOW_MINIMUM@legs[0]",
        ),
    ]
    for name, rules, legs, expect in rows:
        yield _make_case(name, rules, step := _make_step(*legs), _make_witness(_STATE, step), expect)
    step = _make_step(_on_secured(withdraw))
    nodes = list_preimages(_STATE)
    yield _make_case("A withdrawal without an L1 makes the step void", "W9.6", step, nodes, "NO_BRIDGE", _WITHOUT_L1)
    step = _make_step(leg(ALPHA), _on_secured(op("set", "kv/0", ref(0, "value"))))
    yield _make_case("A reference gets the step's input", "W9.1", replace(step, inputs=((0, "value", 9),)), nodes)
    yield _make_case("A reference without an input makes the step void", "W9.6", step, nodes, "NO_OUTPUT")
    delivery = Step(None, replace(samples.TRANSFER, destination=EXTERNAL))
    yield _make_case("A delivery to an empty state needs no witness", "W9.1", delivery, [])
    for value, subject in ((U64_MAX, "the largest amount"), (b"x", "bytes")):
        name = f"A delivery to a balance that holds {subject} has a result"
        yield _make_case(name, "W9.1", delivery, list_preimages({balance(BOB): value}))


def _list_update_cases() -> Iterator[Case]:
    keys = [f"kv/{index}" for index in range(200)]
    by_digit = [[key for key in keys if get_digit(key, 0) == digit] for digit in range(16)]
    few_children: State = dict.fromkeys((*by_digit[1][:3], *by_digit[5][:3], *by_digit[9][:3]), 1)
    larger: State = few_children | dict.fromkeys((*by_digit[1][:6], by_digit[15][0]), 1)
    many_children: State = {group[0]: 1 for group in by_digit[:10]}
    deletion = _make_step(_on_secured(op("delete", by_digit[5][0])))
    for name, step, state in (
        ("A ninth entry splits a bucket", _make_step(_on_secured(op("set", "kv/a", 1))), dict.fromkeys(keys[:8], 1)),
        ("A deletion that collapses a branch loads all its children", deletion, few_children),
        ("A deletion loads children only until they have nine entries", deletion, larger),
        ("A deletion that leaves eight children joins them", deletion, {group[0]: 1 for group in by_digit[:9]}),
        (
            "A deletion beside a branch joins nothing",
            deletion,
            dict.fromkeys((*max(by_digit[:5], key=len), by_digit[5][0]), 1),
        ),
        ("A deletion that leaves nine children loads no other", deletion, many_children),
        (
            "The deletion of an absent key loads children too",
            _make_step(_on_secured(op("delete", "kv/a"))),
            few_children,
        ),
        ("The deletion of the last key gives the zero digest", deletion, {by_digit[5][0]: 1}),
    ):
        yield _make_case(name, "W9.3", step, list_preimages(dict(state)))
    witness = _make_witness(few_children, deletion)
    yield _make_case("A witness without a sibling of a deletion is invalid", "W9.2", deletion, witness[:-1], "invalid")


def _list_witness_cases() -> Iterator[Case]:
    step = _make_step(_on_secured(op("read", "kv/0"), op("transfer", "usd", BOB, 5)))
    witness = _make_witness(_STATE, step)
    yield _make_case("The order of a witness does not matter", "W9.2", step, [witness[0], *witness[:0:-1]])
    for index in range(1, len(witness)):
        name = f"A witness without node {index} is invalid, and does not make the step void"
        rest = witness[:]
        del rest[index]
        yield _make_case(name, "W9.2", step, rest, "invalid")
    room = MAX_WITNESS_SIZE - measure_nodes(witness) - 3
    for name, filler, expect in (
        ("A witness of the greatest size is valid", (1, room), ""),
        ("A larger witness is invalid", (1, room + 1), "invalid"),
        ("A witness of 16,384 preimages is valid", (16_384 - len(witness), 1), ""),
        ("A witness of 16,385 preimages is invalid", (16_385 - len(witness), 1), "invalid"),
    ):
        yield _make_case(name, "W9.2", step, witness, expect, filler=filler)
    elsewhere = next(key for key in _STATE if get_digit(key, 0) != get_digit("kv/0", 0))
    for subject, nodes in {
        "an unknown tag": [Tag.STATE_KEY.value + encode([("kv/0", 1)])],
        "an unknown tag and the size of a branch": [bytes(len(Tag.STATE_NODE.value) + 512)],
        "a short branch": [Tag.STATE_NODE.value + bytes(511)],
        "a branch at depth 64": _stack_branches(65),
        "an empty bucket": [_make_bucket()],
        "nine entries in a bucket": [_make_bucket(*((f"kv/{index}", 1) for index in range(9)))],
        "descending keys": [_make_bucket(("kv/1", 1), ("kv/0", 1))],
        "a repeated key": [_make_bucket(("kv/0", 1), ("kv/0", 2))],
        "a value of zero": [_make_bucket(("kv/0", 0))],
        "an invalid key": [_make_bucket(("kv 0", 1))],
        "a trailing byte": [_make_bucket(("kv/0", 1)) + b"\0"],
        "a key that is not on its path": _stack_branches(1, [_make_bucket((elsewhere, 1))]),
    }.items():
        yield _make_case(f"A hostile state with {subject} has no result", "W9.2", step, nodes, "invalid")


def _list_limit_cases() -> Iterator[Case]:
    """Read many keys below twelve levels of branches, and then one in a bucket whose size reaches the limit."""
    keys = list(islice((key for index in count() if get_digit(key := f"kv/{index}", 0)), 90))
    last, *others = sorted(islice((key for index in count() if not get_digit(key := f"kv/{index}", 0)), 8))
    reads = [op("read", key) for key in keys]

    def make(read_count: int, length: int) -> tuple[Step, list[bytes]]:
        entries = ((key, bytes(256 + (length + index) // 8)) for index, key in enumerate((last, *others)))
        bucket = _make_bucket(*entries)
        deep = _stack_branches(11)
        root = Tag.STATE_NODE.value + sha256(bucket).digest() + 15 * sha256(deep[0]).digest()
        legs = _on_secured(*reads[:36]), _on_secured(*reads[36:read_count], op("set", last, 1))
        return _make_step(leg(ALPHA), *legs), [root, bucket, *deep]

    def measure(read_count: int, length: int) -> int:
        step, nodes = make(read_count, length)
        tree = PartialTree(sha256(nodes[0]).digest(), nodes)
        run_step(tree, step, EXTERNAL, RollupTable.from_genesis(_GENESIS))
        return measure_nodes(tree.loaded)

    read_count = max(count for count in range(60, 90) if measure(count, 0) <= MAX_LOAD)
    length = MAX_LOAD - measure(read_count, 0)
    yield _make_case("A step may load exactly the limit", "W9.3 W9.4", *make(read_count, length))
    yield _make_case("One more byte makes it void", "W9.4 W9.6", *make(read_count, length + 1), "WITNESS_LIMIT@legs[1]")


def _list_evm_cases() -> Iterator[Case]:
    genesis = make_secured_genesis(has_evm=True, has_l1=True)
    genesis = change_rollup(genesis, REMOTE, fee_recipient=samples.fill(8)[:20])
    chain_id = genesis.get_rollup(REMOTE).chain_id
    sender, carol = (f"a/{samples.make_transaction(name).sender.hex()}" for name in ("alice", "carol"))
    state = make_evm_rollup(genesis.get_rollup(REMOTE), genesis).state | {sender: Account(0, 10**18).to_bytes()}
    state |= {f"a/{index:040x}": Account(0, 1).to_bytes() for index in range(1_000, 1_200)}

    def transact(**changes: Any) -> Step:
        return Step(
            samples.make_bundle(make_plain_leg(samples.make_transaction(chain_id=chain_id, **changes))),
            None,
            5,
            genesis.time_ms + 5_000,
        )

    def withdraw(wei: int) -> Step:
        return transact(to=WITHDRAWALS_ADDRESS, value=wei, data=_PAYEE.rjust(32, b"\0"))

    def make(
        name: str,
        rules: str,
        step: Step,
        changes: State,
        expect: str,
        is_complete: bool = True,
        run: RunCode = run_program,
    ) -> Case:
        results: dict[bytes, CodeResult] = {}
        tree = PartialTree.from_state(state | changes)
        _run(tree, step, REMOTE, genesis, record_results(results, run))
        return _make_case(
            name,
            rules,
            step,
            tree.loaded[: None if is_complete else -1],
            expect,
            genesis,
            rollup=REMOTE,
            code_results=results,
        )

    ether = replace(samples.TRANSFER, source=0, destination=REMOTE, asset="eth", to=_PAYEE.rjust(32, b"\0"))
    marker = {"to": MARKER_CONTRACT, "value": 0, "gas": 60_000}
    invalid = "INVALID_TRANSACTION"
    rows: list[tuple[str, str, Step, State, str]] = [
        ("A transfer of ether loads its accounts and the head", "W9.1 W9.3", transact(), {}, ""),
        ("The fee recipient gets the priority fee", "W9.1 A32.8", transact(max_fee=2 * GWEI, priority_fee=1), {}, ""),
        ("A call loads the code and the storage slot", "W9.3", transact(**marker, data=samples.fill(1)), {}, ""),
        ("A call that reverts gets its block", "W9.1", transact(**marker, data=samples.fill(1) + b"!"), {}, ""),
        ("A deposit of ether seals a block", "W9.3 W14.3", Step(None, ether), {}, ""),
        ("A logged withdrawal is a transfer", "W9.5", withdraw(10**6 * GWEI), {}, ""),
        ("A withdrawal of a fraction of a gwei is void", "W9.6", withdraw(10**6 * GWEI + 1), {}, "VM_ERROR"),
        ("A small logged withdrawal is void", "W9.6", withdraw(GWEI), {}, "BELOW_MINIMUM"),
        ("A transaction with a wrong nonce is void", "W9.6", transact(nonce=1), {}, invalid),
        ("A transaction of an account with code is void", "W9.6", transact(), {sender: state[carol]}, invalid),
        ("A false hash of the parent determines the randomness", "W9.1", transact(), {"h/0": b"x"}, ""),
        ("A short account makes the step void", "W9.6", transact(), {sender: b"x"}, "VM_ERROR"),
        ("An account that is an integer makes the step void", "W9.6", transact(), {sender: 1}, "VM_ERROR"),
        ("A malformed head makes the step void", "W9.6", transact(), {"head": b"x"}, "VM_ERROR"),
        ("A long block hash makes the step void", "W9.6", transact(), {"h/0": bytes(33)}, "VM_ERROR"),
    ]
    head = decode_header(bytes(state["head"]))
    false_fields: dict[str, Any] = {"number": 2**63, "timestamp": 2**63, "gas_limit": 2**63, "gas_used": b"\0"}
    for name, value in (false_fields | {"coinbase": []}).items():
        changes: State = {"head": rlp.encode(head._replace(**{name: value}))}
        rows.append((f"A head with an invalid {name} makes the step void", "W9.6", transact(), changes, "VM_ERROR"))
    for name, code in (("too long", b"\xef\1\0" + bytes(21)), ("of another prefix", bytes(23))):
        changes = {sender: Account(0, 10**18, keccak(code)).to_bytes(), f"c/{keccak(code).hex()}/0": code}
        rows.append((f"A sender whose delegation is {name} is a contract", "W9.6", transact(), changes, invalid))
    for name, payee in (("zero", bytes(32)), ("a word that is no address", samples.fill(1))):
        step = transact(to=WITHDRAWALS_ADDRESS, value=10**6 * GWEI, data=payee)
        rows.append((f"A logged withdrawal to {name} is void", "W9.6", step, {}, "VM_ERROR"))
    imitation = transact(to=MAILBOX_ADDRESS, data=WITHDRAWAL_TOPIC + bytes(32))
    rows.append(("Another contract's log is no withdrawal", "W9.5", imitation, {}, ""))
    rows.append(
        (
            "A code chunk that is an integer makes the step void",
            "W9.6",
            imitation,
            {f"c/{keccak(PROGRAMS[MAILBOX_ADDRESS]).hex()}/0": 1},
            "VM_ERROR",
        )
    )
    rows.append(("A transaction below the base fee is void", "W9.6", transact(max_fee=1), {}, invalid))
    yield from (make(*row) for row in rows)
    # A false state can give the contract any code. This one has the mailbox's, which logs two topics.
    logger = {f"a/{WITHDRAWALS_ADDRESS.hex()}": state[f"a/{MAILBOX_ADDRESS.hex()}"]}
    for name, topic, expect in (
        ("another topic is ignored", bytes(32), ""),
        ("no payee is void", WITHDRAWAL_TOPIC, "VM_ERROR"),
    ):
        step = transact(to=WITHDRAWALS_ADDRESS, data=topic + bytes(64))
        yield make(f"A log of the withdrawal contract with {name}", "W9.5", step, logger, expect)
    yield make("A witness of a transaction without its last node is invalid", "W9.2", transact(), {}, "invalid", False)

    def make_logging(subject: str, expect: str, topic_count: int = 3, size: int = 32, copies: int = 1) -> Case:
        topics = (WITHDRAWAL_TOPIC, *[_PAYEE.rjust(32, b"\0")] * (topic_count - 1))
        log = Log(WITHDRAWALS_ADDRESS, topics, (10**6 * GWEI).to_bytes(size))
        code = bytes.fromhex("36 5f 5f 37")  # calldatacopy(0, 0, calldatasize())
        pushes = b"".join(b"\x7f" + topic for topic in reversed(topics))
        code += copies * (pushes + bytes([0x36, 0x5F, 0xA0 + topic_count]))  # log(0, calldatasize(), *topics)
        gas = 9 + 6 * (size // 32) + copies * (379 + 378 * topic_count + 8 * size)
        result = CodeResult("", gas, logs={chain_id: (log,) * copies})
        account = Account(1, 0, keccak(code)).to_bytes()
        changes: State = {f"a/{WITHDRAWALS_ADDRESS.hex()}": account, f"c/{keccak(code).hex()}/0": code}
        step = transact(to=WITHDRAWALS_ADDRESS, data=log.data)
        return make(
            f"A false withdrawal contract that logs {subject}", "W9.5", step, changes, expect, run=lambda *_: result
        )

    yield make_logging("one withdrawal makes a transfer", "")
    yield make_logging("two withdrawals makes the step void", "TOO_MANY_TRANSFERS", copies=2)
    yield make_logging("four topics makes the step void", "VM_ERROR", topic_count=4)
    yield make_logging("an amount of two words makes the step void", "VM_ERROR", size=64)


def _list_plugin_cases() -> Iterator[Case]:
    probe = replace(_SECURED, vm="probe", plugin=Plugin("1", has_balances=True))
    without_l1 = replace(_WITHOUT_L1, rollups=(_WITHOUT_L1.rollups[0], probe))
    with_l1 = add_l1(without_l1)
    funds = balance(ALICE, "eth")
    total = f"withdrawn/{'ab' * 20}"
    for name, operation, expect, genesis in (
        ("is a transfer of operation 0", op("move", funds, total), "", with_l1),
        ("without an L1 is void", op("move", funds, total), "NO_BRIDGE", without_l1),
        ("to a payee in upper case is void", op("move", funds, f"withdrawn/{'AB' * 20}"), "VM_ERROR", with_l1),
        ("of bytes is void", op("write", total, b"1"), "VM_ERROR", with_l1),
    ):
        step = _make_step(_on_secured(op("read", "kv/0"), operation))
        nodes = list_preimages({funds: 10**7})
        yield _make_case(f"A plug-in's own withdrawal {name}", "W9.5", step, nodes, expect, genesis)


HANDLERS = [
    Handler(
        "step_replay",
        """Run one step of a secured rollup from a witness (security.md, W9). Input: {genesis, rollup (its id), root,
        step (encoded), witness (preimages), filler}. The witness also has filler.count preimages of filler.length zero
        bytes. Output: {valid: false} if the witness is invalid, or {valid: true, result (encoded), reason (empty unless
        the step is void), load, loaded (the distinct digests of the loaded nodes, sorted)}."""
        + CODE_DESCRIPTION
        + PLUGIN_DESCRIPTION,
        _replay,
        lambda: [
            *_list_result_cases(),
            *_list_update_cases(),
            *_list_witness_cases(),
            *_list_limit_cases(),
            *_list_evm_cases(),
            *_list_plugin_cases(),
        ],
    )
]

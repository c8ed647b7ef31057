"""Vectors for running one step from a witness (W9)."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from hashlib import sha256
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
from sequencer_spec.execution.secured_rollups.evm_steps import run_evm_step
from sequencer_spec.execution.secured_rollups.steps import WITHDRAWAL_TOPIC, StepRun, run_step
from sequencer_spec.execution.secured_rollups.witness import MAX_LOAD, MAX_WITNESS_SIZE, PartialTree, measure_nodes
from sequencer_spec.execution.vm import State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.code_results import CODE_DESCRIPTION, read_results, record_results, render_results
from sequencer_spec.generators.evm_programs import (
    MARKER_CONTRACT,
    PROGRAMS,
    price_copy,
    price_log,
    price_opcodes,
    run_program,
)
from sequencer_spec.generators.execution.network import balance, change_rollup
from sequencer_spec.generators.execution.scenario import leg, op, ref
from sequencer_spec.generators.execution.secured_rollups.network import make_secured_genesis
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
_GENESIS = replace(samples.GENESIS, rollups=(samples.GENESIS.rollups[0], _SECURED))
_WITH_L1 = add_l1(_GENESIS)
_PAYEE = b"\x77" * 20
_PAYEE_WORD = _PAYEE.rjust(32, b"\0")
_SENDER_KEY = f"a/{samples.make_transaction().sender.hex()}"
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
    return Step(samples.make_bundle(*legs), transfer=None, height=5, time_ms=5_000)


def _make_case(
    name: str,
    *,
    rules: str,
    step: Step,
    witness: Sequence[bytes],
    expect: str = "",
    genesis: Genesis = _GENESIS,
    filler_count: int = 0,
    filler_length: int = 0,
    rollup: RollupId = EXTERNAL,
    code_results: Mapping[bytes, CodeResult] = {},
) -> Case:
    """Return a case that replays a step on the state whose root is the first node of the witness.

    `expect` is the start of the step's reason, "invalid" if it has no result, or empty if it succeeds. To test the
    limits on size, the witness is padded with `filler_count` preimages of `filler_length` zero bytes each.
    """
    root = sha256(witness[0]).digest() if witness else ZERO_DIGEST
    given: Json = {"genesis": to_wire(genesis), "rollup": rollup, "root": to_hex(root), "step": to_wire(step)}
    given |= {"witness": [*map(to_hex, witness)], "filler": {"count": filler_count, "length": filler_length}}
    given |= render_results(code_results)
    reason = _replay(given).get("reason", "invalid")
    assert reason.startswith(expect) if expect else not reason, f"{name}: got {reason}"
    return Case(name, rules, given, is_negative=bool(expect))


def _make_witness(state: State, step: Step, genesis: Genesis = _GENESIS) -> list[bytes]:
    tree = PartialTree.from_state(state)
    run_step(tree, step, EXTERNAL, RollupTable.from_genesis(genesis))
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
    """Yield steps of built-in operations, each with exactly the witness that it needs."""

    def case(name: str, *, rules: str, legs: list[Leg], expect: str = "", genesis: Genesis = _GENESIS) -> Case:
        step = _make_step(*legs)
        witness = _make_witness(_STATE, step, genesis)
        return _make_case(name, rules=rules, step=step, witness=witness, expect=expect, genesis=genesis)

    pay = op("transfer", "usd", BOB, 5)
    yield case("A step of one empty leg keeps the root", rules="W9.1", legs=[_on_secured()])
    yield case("A transfer gives the next root", rules="W9.1 W9c.1", legs=[_on_secured(NonceIs(ALICE, 0), pay)])
    yield case("A step has its own height", rules="W9.1", legs=[_on_secured(HeightWindow(5, 5), pay)])
    yield case("Legs on other rollups do not run", rules="W9.1", legs=[leg(ALPHA, op("nothing")), _on_secured(pay)])
    yield case(
        "A leg gets the output of an earlier one",
        rules="W9.1",
        legs=[_on_secured(pay), _on_secured(op("add", "kv/0", ref(0, "amount")))],
    )
    yield case(
        "A failed leg makes the whole step void",
        rules="W9f.1",
        # The first leg leaves Alice 95 usd.
        legs=[_on_secured(pay), _on_secured(op("transfer", "usd", BOB, 96))],
        expect="INSUFFICIENT@legs[1]",
    )

    send = op("send", ALPHA, "usd", BOB, 5)
    withdraw = op("withdraw", _PAYEE, 10**6)
    yield case("A send is a transfer", rules="W9c.1 W9e.1", legs=[_on_secured(pay, send)])
    yield case("A withdrawal is a transfer", rules="W9e.1", legs=[_on_secured(pay, withdraw)], genesis=_WITH_L1)
    yield case(
        "A second send makes the step void",
        rules="W9f.1",
        legs=[_on_secured(send, send)],
        expect="TOO_MANY_TRANSFERS@legs[0]",
    )
    yield case(
        "A send in each of two legs makes the step void",
        rules="W9f.1",
        legs=[_on_secured(send), _on_secured(send)],
        expect="TOO_MANY_TRANSFERS@legs[1]",
    )
    yield case(
        "A second withdrawal to the same payee makes the step void",
        rules="W9f.1",
        legs=[_on_secured(withdraw, withdraw)],
        genesis=_WITH_L1,
        expect="TOO_MANY_TRANSFERS@legs[0]",
    )
    yield case(
        "A transfer in a second leg makes the step void",
        rules="W9f.1",
        legs=[_on_secured(send), _on_secured(withdraw)],
        genesis=_WITH_L1,
        expect="TOO_MANY_TRANSFERS@legs[1]",
    )
    yield case(
        "A small withdrawal makes the step void",
        rules="W9f.1",
        legs=[_on_secured(op("withdraw", _PAYEE, 10**6 - 1))],
        genesis=_WITH_L1,
        expect="BELOW_MINIMUM@legs[0]",
    )


def _list_context_cases() -> Iterator[Case]:
    """Yield steps that depend on something outside their rollup: the L1, an input or a delivery."""
    case = partial(_make_case, witness=list_preimages(_STATE))
    step = _make_step(_on_secured(op("withdraw", _PAYEE, 10**6)))
    yield case(
        "A withdrawal without an L1 makes the step void",
        rules="W9f.1",
        step=step,
        expect="NO_BRIDGE",
    )
    step = _make_step(leg(ALPHA), _on_secured(op("set", "kv/0", ref(0, "value"))))
    yield case("A reference gets the step's input", rules="W9.1", step=replace(step, inputs=((0, "value", 9),)))
    yield case("A reference without an input makes the step void", rules="W9f.1", step=step, expect="NO_OUTPUT")

    delivery = Step(bundle=None, transfer=replace(samples.TRANSFER, destination=EXTERNAL))
    case = partial(_make_case, rules="W9.1", step=delivery)
    yield case("A delivery to an empty state needs no witness", witness=[])
    yield case(
        "A delivery to a balance that holds the largest amount has a result",
        witness=list_preimages({balance(BOB): U64_MAX}),
    )
    yield case("A delivery to a balance that holds bytes has a result", witness=list_preimages({balance(BOB): b"x"}))


def _list_update_cases() -> Iterator[Case]:
    """Yield steps that split or join the nodes of a state tree."""
    candidates = [f"kv/{index}" for index in range(200)]
    by_digit = [[key for key in candidates if get_digit(key, 0) == digit] for digit in range(16)]
    one_per_child = [keys[0] for keys in by_digit]
    three_children = by_digit[1][:3] + by_digit[5][:3] + by_digit[9][:3]
    deleted = by_digit[5][0]
    deletion = _make_step(_on_secured(op("delete", deleted)))

    def case(name: str, *, keys: list[str], step: Step = deletion) -> Case:
        return _make_case(name, rules="W9c.1", step=step, witness=list_preimages(dict.fromkeys(keys, 1)))

    yield case("A ninth entry splits a bucket", keys=candidates[:8], step=_make_step(_on_secured(op("set", "kv/a", 1))))
    yield case("A deletion that collapses a branch loads all its children", keys=three_children)
    yield case(
        "A deletion loads children only until they have nine entries",
        keys=three_children + by_digit[1][3:6] + by_digit[15][:1],
    )
    yield case("A deletion that leaves eight children joins them", keys=one_per_child[:9])
    branch = max(by_digit[:5], key=len)
    yield case("A deletion beside a branch joins nothing", keys=[*branch, deleted])
    yield case("A deletion that leaves nine children loads no other", keys=one_per_child[:10])
    yield case(
        "The deletion of an absent key loads children too",
        keys=three_children,
        step=_make_step(_on_secured(op("delete", "kv/a"))),
    )
    yield case("The deletion of the last key gives the zero digest", keys=[deleted])
    witness = _make_witness(dict.fromkeys(three_children, 1), deletion)
    yield _make_case(
        "A witness without a sibling of a deletion is invalid",
        rules="W9b.1",
        step=deletion,
        witness=witness[:-1],
        expect="invalid",
    )


def _list_witness_cases() -> Iterator[Case]:
    """Yield one step with witnesses that are reordered, incomplete, padded or malformed."""
    step = _make_step(_on_secured(op("read", "kv/0"), op("transfer", "usd", BOB, 5)))
    witness = _make_witness(_STATE, step)
    case = partial(_make_case, rules="W9b.1", step=step, witness=witness)
    yield case("The order of a witness does not matter", witness=[witness[0], *reversed(witness[1:])])
    for index in range(1, len(witness)):
        yield case(
            f"A witness without node {index} is invalid, and does not make the step void",
            witness=witness[:index] + witness[index + 1 :],
            expect="invalid",
        )
    spare_bytes = MAX_WITNESS_SIZE - measure_nodes(witness) - 3
    yield case("A witness of the greatest size is valid", filler_count=1, filler_length=spare_bytes)
    yield case("A larger witness is invalid", filler_count=1, filler_length=spare_bytes + 1, expect="invalid")
    spare_nodes = 16_384 - len(witness)
    yield case("A witness of 16,384 preimages is valid", filler_count=spare_nodes, filler_length=1)
    yield case(
        "A witness of 16,385 preimages is invalid", filler_count=spare_nodes + 1, filler_length=1, expect="invalid"
    )
    elsewhere = next(key for key in _STATE if get_digit(key, 0) != get_digit("kv/0", 0))
    malformed = {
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
    }
    for fault, nodes in malformed.items():
        yield case(f"A hostile state with {fault} has no result", witness=nodes, expect="invalid")


def _list_limit_cases() -> Iterator[Case]:
    """Read many keys below twelve levels of branches, and then one in a bucket whose size reaches the limit."""
    candidates = [f"kv/{index}" for index in range(1_000)]
    keys = [key for key in candidates if get_digit(key, 0) != 0][:90]
    bucket_keys = sorted([key for key in candidates if get_digit(key, 0) == 0][:8])
    reads = [op("read", key) for key in keys]

    def make(read_count: int, extra_bytes: int) -> tuple[Step, list[bytes]]:
        """Return the step and its witness, with `extra_bytes` further bytes spread over the values in the bucket."""
        entries = ((key, bytes(256 + (extra_bytes + index) // 8)) for index, key in enumerate(bucket_keys))
        bucket = _make_bucket(*entries)
        deep = _stack_branches(11)
        root = Tag.STATE_NODE.value + sha256(bucket).digest() + 15 * sha256(deep[0]).digest()
        legs = _on_secured(*reads[:36]), _on_secured(*reads[36:read_count], op("set", bucket_keys[0], 1))
        return _make_step(leg(ALPHA), *legs), [root, bucket, *deep]

    def measure_load(read_count: int, extra_bytes: int) -> int:
        """Run the step, and return the bytes of state that it loads, as they count towards `MAX_LOAD`."""
        step, nodes = make(read_count, extra_bytes)
        tree = PartialTree(sha256(nodes[0]).digest(), nodes)
        run_step(tree, step, EXTERNAL, RollupTable.from_genesis(_GENESIS))
        return measure_nodes(tree.loaded)

    read_count = max(count for count in range(60, 90) if measure_load(count, extra_bytes=0) <= MAX_LOAD)
    extra_bytes = MAX_LOAD - measure_load(read_count, extra_bytes=0)
    step, witness = make(read_count, extra_bytes)
    yield _make_case("A step may load exactly the limit", rules="W9c.1 W9c.2", step=step, witness=witness)
    step, witness = make(read_count, extra_bytes + 1)
    yield _make_case(
        "One more byte makes it void", rules="W9c.2 W9f.1", step=step, witness=witness, expect="WITNESS_LIMIT@legs[1]"
    )


class _SecuredEvm:
    """A secured EVM rollup, on which Alice has one ether and 200 further accounts make the state tree deep."""

    def __init__(self, *, has_l1: bool) -> None:
        genesis = make_secured_genesis(has_evm=True, has_l1=has_l1)
        self.genesis = change_rollup(genesis, REMOTE, fee_recipient=samples.fill(8)[:20])
        self.rollup = self.genesis.get_rollup(REMOTE)
        self.state = make_evm_rollup(self.rollup, self.genesis).state | {_SENDER_KEY: Account(0, 10**18).to_bytes()}
        self.state |= {f"a/{index:040x}": Account(0, 1).to_bytes() for index in range(1_000, 1_200)}

    def transact(self, **changes: Any) -> Step:
        """Return the step of a transaction by Alice, which is a transfer apart from the changes."""
        transaction = samples.make_transaction(chain_id=self.rollup.chain_id, **changes)
        step = _make_step(make_plain_leg(transaction))
        return replace(step, time_ms=self.genesis.time_ms + 5_000)

    def withdraw(self, *, wei: int = 10**6 * GWEI, payee: bytes = _PAYEE_WORD) -> Step:
        """Return the step of a call to the withdrawal contract."""
        return self.transact(to=WITHDRAWALS_ADDRESS, value=wei, data=payee)

    def case(
        self,
        name: str,
        *,
        rules: str,
        step: Step,
        changes: State | None = None,
        expect: str = "",
        is_complete: bool = True,
        run_code: RunCode = run_program,
    ) -> Case:
        """Return the case of a step on the state with `changes`. An incomplete witness lacks its last node."""
        results: dict[bytes, CodeResult] = {}
        tree = PartialTree.from_state(self.state | (changes or {}))
        _run(tree, step, REMOTE, self.genesis, record_results(results, run_code))
        return _make_case(
            name,
            rules=rules,
            step=step,
            witness=tree.loaded if is_complete else tree.loaded[:-1],
            expect=expect,
            genesis=self.genesis,
            rollup=REMOTE,
            code_results=results,
        )


def _list_evm_cases() -> Iterator[Case]:
    evm = _SecuredEvm(has_l1=False)
    bridged = _SecuredEvm(has_l1=True)
    yield from _list_transaction_cases(evm)
    yield from _list_false_state_cases(evm)
    yield from _list_bridge_cases(bridged)
    yield from _list_false_contract_cases(bridged)


def _list_transaction_cases(evm: _SecuredEvm) -> Iterator[Case]:
    """Yield transfers and calls on a true state."""
    yield evm.case("A transfer of ether loads its accounts and the head", rules="W9.1 W9c.1", step=evm.transact())
    step = evm.transact(max_fee=2 * GWEI, priority_fee=1)
    yield evm.case("The fee recipient gets the priority fee", rules="W9.1 A32.8", step=step)
    step = evm.transact(to=MARKER_CONTRACT, value=0, gas=60_000, data=samples.fill(1))
    yield evm.case("A call loads the code and the storage slot", rules="W9c.1", step=step)
    step = evm.transact(to=MARKER_CONTRACT, value=0, gas=60_000, data=samples.fill(1) + b"!")
    yield evm.case("A call that reverts gets its block", rules="W9.1", step=step)

    void = partial(evm.case, rules="W9f.1")
    yield void("A transaction with a wrong nonce is void", step=evm.transact(nonce=1), expect="INVALID_TRANSACTION")
    yield void("A transaction below the base fee is void", step=evm.transact(max_fee=1), expect="INVALID_TRANSACTION")
    yield evm.case(
        "A witness of a transaction without its last node is invalid",
        rules="W9b.1",
        step=evm.transact(),
        is_complete=False,
        expect="invalid",
    )


def _list_false_state_cases(evm: _SecuredEvm) -> Iterator[Case]:
    """Yield transactions on states with a false account, block hash, code chunk or head."""
    transfer = evm.transact()
    void = partial(evm.case, rules="W9f.1", step=transfer, expect="VM_ERROR")
    carol = samples.make_transaction("carol").sender
    yield void(
        "A transaction of an account with code is void",
        changes={_SENDER_KEY: evm.state[f"a/{carol.hex()}"]},
        expect="INVALID_TRANSACTION",
    )
    yield evm.case(
        "A false hash of the parent determines the randomness", rules="W9.1", step=transfer, changes={"h/0": b"x"}
    )
    yield void("A short account makes the step void", changes={_SENDER_KEY: b"x"})
    yield void("An account that is an integer makes the step void", changes={_SENDER_KEY: 1})
    yield void("A malformed head makes the step void", changes={"head": b"x"})
    yield void("A long block hash makes the step void", changes={"h/0": bytes(33)})
    call = evm.transact(to=MAILBOX_ADDRESS, data=WITHDRAWAL_TOPIC + bytes(32))
    code_key = f"c/{keccak(PROGRAMS[MAILBOX_ADDRESS]).hex()}/0"
    yield void("A code chunk that is an integer makes the step void", step=call, changes={code_key: 1})
    head = decode_header(bytes(evm.state["head"]))
    false_fields: dict[str, Any] = {
        "number": 2**63,
        "timestamp": 2**63,
        "gas_limit": 2**63,
        "gas_used": b"\0",
        "coinbase": [],
    }
    for field, value in false_fields.items():
        false_head = head._replace(**{field: value})
        yield void(f"A head with an invalid {field} makes the step void", changes={"head": rlp.encode(false_head)})
    false_delegations = {"too long": b"\xef\1\0" + bytes(21), "of another prefix": bytes(23)}
    for fault, code in false_delegations.items():
        yield void(
            f"A sender whose delegation is {fault} is a contract",
            changes={_SENDER_KEY: Account(0, 10**18, keccak(code)).to_bytes(), f"c/{keccak(code).hex()}/0": code},
            expect="INVALID_TRANSACTION",
        )


def _list_bridge_cases(evm: _SecuredEvm) -> Iterator[Case]:
    """Yield a deposit, withdrawals, and logs that only resemble withdrawals."""
    deposit = replace(samples.TRANSFER, source=0, destination=REMOTE, asset="eth", to=_PAYEE_WORD)
    yield evm.case("A deposit of ether seals a block", rules="W9c.1 W14.3", step=Step(bundle=None, transfer=deposit))
    yield evm.case("A logged withdrawal is a transfer", rules="W9e.1", step=evm.withdraw())

    void = partial(evm.case, rules="W9f.1", expect="VM_ERROR")
    yield void("A withdrawal of a fraction of a gwei is void", step=evm.withdraw(wei=10**6 * GWEI + 1))
    yield void("A small logged withdrawal is void", step=evm.withdraw(wei=GWEI), expect="BELOW_MINIMUM")
    yield void("A logged withdrawal to zero is void", step=evm.withdraw(payee=bytes(32)))
    yield void("A logged withdrawal to a word that is no address is void", step=evm.withdraw(payee=samples.fill(1)))
    imitation = evm.transact(to=MAILBOX_ADDRESS, data=WITHDRAWAL_TOPIC + bytes(32))
    yield evm.case("Another contract's log is no withdrawal", rules="W9e.1", step=imitation)

    # A false state can give the contract any code. This one has the mailbox's, which logs two topics.
    logger = {f"a/{WITHDRAWALS_ADDRESS.hex()}": evm.state[f"a/{MAILBOX_ADDRESS.hex()}"]}
    yield evm.case(
        "A log of the withdrawal contract with another topic is ignored",
        rules="W9e.1",
        step=evm.transact(to=WITHDRAWALS_ADDRESS, data=bytes(96)),
        changes=logger,
    )
    yield void(
        "A log of the withdrawal contract with no payee is void",
        rules="W9e.1",
        step=evm.transact(to=WITHDRAWALS_ADDRESS, data=WITHDRAWAL_TOPIC + bytes(64)),
        changes=logger,
    )


def _list_false_contract_cases(evm: _SecuredEvm) -> Iterator[Case]:
    """Yield calls to a withdrawal contract whose code emits `copies` logs with `size` bytes of data."""

    def case(subject: str, *, expect: str = "", topic_count: int = 3, size: int = 32, copies: int = 1) -> Case:
        topics = (WITHDRAWAL_TOPIC, *[_PAYEE_WORD] * (topic_count - 1))
        log = Log(WITHDRAWALS_ADDRESS, topics, (10**6 * GWEI).to_bytes(size))
        code = bytes.fromhex("36 5f 5f 37")  # calldatacopy(0, 0, calldatasize())
        pushes = b"".join(b"\x7f" + topic for topic in reversed(topics))
        code += copies * (pushes + bytes([0x36, 0x5F, 0xA0 + topic_count]))  # log(0, calldatasize(), *topics)
        gas = price_opcodes("CALLDATASIZE PUSH0 PUSH0 CALLDATACOPY") + price_copy(log.data)
        gas += copies * (topic_count * price_opcodes("PUSH") + price_opcodes("CALLDATASIZE PUSH0") + price_log(log))
        result = CodeResult("", gas, logs={evm.rollup.chain_id: (log,) * copies})
        account = Account(1, 0, keccak(code)).to_bytes()
        return evm.case(
            f"A false withdrawal contract that logs {subject}",
            rules="W9e.1",
            step=evm.transact(to=WITHDRAWALS_ADDRESS, data=log.data),
            changes={f"a/{WITHDRAWALS_ADDRESS.hex()}": account, f"c/{keccak(code).hex()}/0": code},
            expect=expect,
            run_code=lambda *_: result,
        )

    yield case("one withdrawal makes a transfer")
    yield case("two withdrawals makes the step void", copies=2, expect="TOO_MANY_TRANSFERS")
    yield case("four topics makes the step void", topic_count=4, expect="VM_ERROR")
    yield case("an amount of two words makes the step void", size=64, expect="VM_ERROR")


def _list_plugin_cases() -> Iterator[Case]:
    probe = replace(_SECURED, vm="probe", plugin=Plugin("1", has_balances=True))
    without_l1 = replace(_GENESIS, rollups=(_GENESIS.rollups[0], probe))
    with_l1 = add_l1(without_l1)
    funds = balance(ALICE, "eth")
    total = f"withdrawn/{'ab' * 20}"

    def case(outcome: str, *, operation: Operation, expect: str = "", genesis: Genesis = with_l1) -> Case:
        return _make_case(
            f"A plug-in's own withdrawal {outcome}",
            rules="W9e.1",
            step=_make_step(_on_secured(op("read", "kv/0"), operation)),
            witness=list_preimages({funds: 10**7}),
            expect=expect,
            genesis=genesis,
        )

    yield case("is a transfer of operation 0", operation=op("move", funds, total))
    yield case("without an L1 is void", operation=op("move", funds, total), genesis=without_l1, expect="NO_BRIDGE")
    yield case(
        "to a payee in upper case is void", operation=op("move", funds, f"withdrawn/{'AB' * 20}"), expect="VM_ERROR"
    )
    yield case("of bytes is void", operation=op("write", total, b"1"), expect="VM_ERROR")


HANDLERS = [
    Handler(
        "step_replay",
        """Run one step of a secured rollup from a witness (W9). Input: {genesis, rollup (its id), root,
        step (encoded), witness (preimages), filler}. The witness also has filler.count preimages of filler.length zero
        bytes. Output: {valid: false} if the witness is invalid, or {valid: true, result (encoded), reason (empty unless
        the step is void), load, loaded (the distinct digests of the loaded nodes, sorted)}."""
        + CODE_DESCRIPTION
        + PLUGIN_DESCRIPTION,
        _replay,
        lambda: [
            *_list_result_cases(),
            *_list_context_cases(),
            *_list_update_cases(),
            *_list_witness_cases(),
            *_list_limit_cases(),
            *_list_evm_cases(),
            *_list_plugin_cases(),
        ],
    )
]

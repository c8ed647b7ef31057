"""Vectors for transactions on embedded EVM rollups (A31-A34, A42, A45, A46)."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmCondition,
    EvmTerms,
    Transaction,
)
from sequencer_spec.evm_blocks import SealedBlock
from sequencer_spec.evm_calls import CALLS_ADDRESS, compute_alias
from sequencer_spec.execution.evm.rollup import EMPTY_CODE_HASH, Account, EvmRollup
from sequencer_spec.execution.evm.transactions import CodeResult, RunCode
from sequencer_spec.execution.vm import measure
from sequencer_spec.generators import encrypted_bundles, samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.code_results import CODE_DESCRIPTION, read_results, record_results, render_results
from sequencer_spec.generators.encrypted_bundles import ShareSource, read_shares, record_shares, release_shares
from sequencer_spec.generators.evm_programs import PROGRAMS, encode_crossing, run_program
from sequencer_spec.generators.execution.run import Chain
from sequencer_spec.generators.inbox import add_l1, certify, deposit, force
from sequencer_spec.generators.samples import authorize, fill, make_delegation, make_transaction, to_wire
from sequencer_spec.l1_messages import L1_MESSAGES_ADDRESS
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.encryption import compute_payer_marker
from sequencer_spec.types.genesis import EVM_VM, Genesis
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS, InboxBody
from sequencer_spec.types.parameters import Parameters

ETHER = 10**18
START = samples.GENESIS.time_ms // 1_000
ALICE, BOB, CAROL = (make_transaction(name).sender for name in ("alice", "bob", "carol"))
BOBS_BALANCE = 50_000 * MIN_BASE_FEE
"""Enough for the gas limit of one transfer, but not for its value."""
ACCOUNT_BYTES = 146


def _run(given: Json, get_source: Callable[[Json], ShareSource] = read_shares, run_code: RunCode | None = None) -> Json:
    chain = Chain(samples.read_genesis(given), run_code=run_code or read_results(given))
    reports = []
    state = chain.state
    keys = [f"meter/{namespace}/{resource}" for namespace in (0, *state.evms) for resource in ("gas", "state")]
    for block in given["blocks"]:
        items = [from_hex(item) for item in block["items"]]
        interval_ms = int(block["time_ms"]) - chain.header.time_ms
        results = chain.execute(items, get_source(block), interval_ms=interval_ms)
        system = state.system_state
        reports.append(
            {
                "results": [{"status": result.status.name, "reason": result.reason} for result in results],
                "system": {key: str(system.get(key, 0)) for key in state.quotas.entries},
                "meters": {key: to_hex(value) for key in keys if isinstance(value := system.get(key), bytes)},
                "sealed": [_describe_block(key, state.evms[key], sealed) for key, sealed in state.sealed.items()],
                "commitment": to_hex(chain.commitment.digest),
            }
        )
    return {"blocks": reports}


def _describe_block(key: int, rollup: EvmRollup, block: SealedBlock) -> Json:
    addresses = sorted(from_hex(key[2:]) for key in rollup.state if key.startswith("a/"))
    return {
        "rollup": key,
        "number": block.header.number,
        "base_fee": str(block.header.base_fee),
        "excess": str(block.header.excess),
        "prev_randao": to_hex(block.header.prev_randao),
        "receipts": [{"status": int(receipt.is_success), "gas_used": receipt.gas_used} for receipt in block.receipts],
        "accounts": {
            to_hex(address): [str(number) for number in rollup.get_account(address)[:2]] for address in addresses
        },
        "header_state_root": to_hex(block.header.state_root),
        "receipt_root": to_hex(block.header.hash),
    }


def _make_genesis(
    room: int | None = None,
    groups: tuple[int, int] | None = None,
    idle: int = 0,
    fee_recipient: bytes = b"",
    **parameters: Any,
) -> Genesis:
    """Return two rollups on which Alice is rich, Bob is poor, and Carol has code and storage.

    `room` is the number of bytes that each rollup has left of its quota (A28). With `groups`, the rollups are in these
    call groups and have the programs of `evm_programs`. `idle` adds that many rollups without accounts.
    """
    code = b"\0"
    accounts = {ALICE: Account(0, ETHER), BOB: Account(0, BOBS_BALANCE), CAROL: Account(1, ETHER, keccak(code))}
    state = {f"a/{address.hex()}": account.to_bytes() for address, account in accounts.items()}
    state |= {f"c/{keccak(code).hex()}/0": code, f"s/{CAROL.hex()}/{fill(1).hex()}": b"\7"}
    for address, code in PROGRAMS.items() if groups else ():
        state |= {f"a/{address.hex()}": Account(1, 0, keccak(code)).to_bytes(), f"c/{keccak(code).hex()}/0": code}
    templates = (rollup for rollup in samples.GENESIS.rollups if rollup.vm == EVM_VM)
    rollups = [
        replace(template, state=tuple(sorted(state.items())), call_group=group, fee_recipient=fee_recipient)
        for template, group in zip(templates, groups or (0, 0), strict=True)
    ]
    if room is not None:
        rollups = [replace(rollup, state_quota=measure(dict(state)) + room) for rollup in rollups]
    for number in range(100, 100 + idle):
        rollups.append(replace(rollups[0], id=number, name=f"idle{number}", chain_id=number, state=()))
    validators = samples.list_validators(1)
    return replace(samples.GENESIS, validators=validators, rollups=tuple(rollups), parameters=Parameters(**parameters))


def _send(leg: Transaction, *conditions: EvmCondition) -> tuple[EvmTerms, list[Transaction]]:
    return EvmTerms(0, conditions), [leg]


def _bundle(*legs: Transaction, until: int = START + 60, **terms: Any) -> tuple[EvmTerms, list[Transaction]]:
    return EvmTerms(until, **terms), list(legs)


def _make_case(name: str, rules: str, statuses: str, blocks: dict[int, list[Any]], **parameters: Any) -> Case:
    """Return a case whose blocks are keyed by their milliseconds since genesis.

    `statuses` has the first letter of each item's status, and guards against a case that misses its point.
    """
    genesis = _make_genesis(**parameters)

    def sign(terms: EvmTerms, legs: list[Transaction]) -> str:
        signed = (
            samples.bind(terms, *legs, network_id=genesis.network_id)
            if terms.valid_until
            else map(samples.sign_as_sender, legs)
        )
        return to_wire((7, terms, [leg.raw for leg in signed]))

    listed = [
        {"time_ms": str(genesis.time_ms + time), "items": [sign(*item) for item in items]}
        for time, items in blocks.items()
    ]
    given = {"genesis": to_wire(genesis), "blocks": listed}
    code_results: dict[bytes, CodeResult] = {}
    reports = _run(given, run_code=record_results(code_results, run_program))["blocks"]
    found = "".join(result["status"][0] for block in reports for result in block["results"])
    if found != statuses:
        raise AssertionError(f"the statuses are {found} in the case: {name}")
    return Case(name, rules, given | render_results(code_results), "A" in statuses or "I" in statuses)


def _make_inbox_case() -> Case:
    genesis = _make_genesis(evm_gas_burst=1, evm_gas_per_second=1)
    genesis = add_l1(
        replace(genesis, rollups=tuple(replace(rollup, state=(), state_quota=0) for rollup in genesis.rollups))
    )
    marked = make_transaction(nonce=2, gas=30_000, access_list=((FORCED_ONLY_ADDRESS, ()),))
    tipped = make_transaction(nonce=1, max_fee=2 * MIN_BASE_FEE, priority_fee=1)
    aborting = make_transaction(nonce=3, max_fee=2 * MIN_BASE_FEE, priority_fee=1, value=ETHER)
    legs = [make_transaction(), tipped, marked, make_transaction(nonce=3, gas=500_001)]
    items = [encode((7, EvmTerms(0), [samples.sign_as_sender(leg).raw])) for leg in legs]
    terms = EvmTerms(START + 60)
    items.append(encode((7, terms, [leg.raw for leg in samples.bind(terms, aborting, network_id=genesis.network_id)])))
    first = InboxBody(0, 0, bytes(32), (deposit(samples.EVM, ALICE, 10**9),), ())
    second = InboxBody(0, 1, first.inbox_hash, tuple(map(force, items[1:])), ())
    blocks = [
        [certify(genesis.hash, first, ["v0"])],
        items[:3],
        [items[1], certify(genesis.hash, second, ["v0"])],
    ]
    listed = [
        {"time_ms": str(genesis.time_ms + time), "items": list(map(to_hex, block))}
        for time, block in enumerate(blocks, 1)
    ]
    name = "A deposit seals a block, and forced transactions ignore the gas budget, the base fee and a full state"
    return Case(name, "B5.2 B8.3 B8.4 B8.6 B8.7", {"genesis": to_wire(genesis), "blocks": listed}, True)


def _make_l1_message_case() -> Case:
    genesis = _make_genesis()
    rollups = tuple(replace(rollup, state=(), state_quota=0) for rollup in genesis.rollups)
    genesis = add_l1(replace(genesis, rollups=rollups))
    message = deposit(samples.EVM, fill(0x80), 1)
    other_deposits = (
        deposit(samples.EVM, L1_MESSAGES_ADDRESS, 1),
        deposit(samples.EVM, fill(0x80), 0),
        deposit(samples.EVM, fill(0x80), 2),
        deposit(999, fill(0x80), 1),
    )
    first = InboxBody(0, 0, bytes(32), other_deposits, ())
    second = InboxBody(0, len(other_deposits), first.inbox_hash, (message, message), ())
    blocks = [
        {"time_ms": str(genesis.time_ms + time), "items": [to_hex(certify(genesis.hash, body, ["v0"]))]}
        for time, body in enumerate((first, second), 1)
    ]
    name = "Only a deposit of 1 gwei without an address is an L1 message, and equal ones are stored in a full state"
    return Case(name, "B5.3 B11.1 B11.2", {"genesis": to_wire(genesis), "blocks": blocks}, True)


def _list_encrypted_cases() -> list[Case]:
    genesis = _make_genesis(evm_gas_burst=200_000, evm_gas_per_second=1_000)
    genesis = encrypted_bundles.add_encryption_keys(replace(genesis, fee_balances=((samples.ALICE, 10**9),)))
    recipients = encrypted_bundles.get_recipients(genesis.committee)

    def mark(sequence: int, **changes: Any) -> Transaction:
        marker = compute_payer_marker(encrypted_bundles.make_outer(genesis, sequence=sequence))
        return make_transaction(access_list=((PAYER_MARKER_ADDRESS, (marker,)),), **changes)

    def send(leg: Transaction) -> bytes:
        return encode((7, EvmTerms(0), [samples.sign_as_sender(leg).raw]))

    def bind(*legs: Transaction) -> bytes:
        terms = EvmTerms(START + 60)
        return encode((7, terms, [leg.raw for leg in samples.bind(terms, *legs, network_id=genesis.network_id)]))

    def encrypt(item: bytes, sequence: int, gas: int = 50_000) -> Bundle:
        outer = encrypted_bundles.make_outer(genesis, gas, sequence=sequence)
        return encrypted_bundles.encrypt_message(item + b"\x80", outer, recipients)

    def make(name: str, rules: str, *blocks: tuple[list[Bundle | bytes], str]) -> Case:
        listed = [
            {
                "time_ms": str(genesis.time_ms + height),
                "items": [to_wire(item if isinstance(item, bytes) else samples.sign_bundle(item)) for item in items],
            }
            for height, (items, _) in enumerate(blocks, 1)
        ]
        given = {"genesis": to_wire(genesis), "blocks": listed}
        found = _run(given, partial(record_shares, source=partial(release_shares, validators=[0])))
        for report, (_, patterns) in zip(found["blocks"], blocks, strict=True):
            encrypted_bundles.check_outcomes(
                [result["reason"] or result["status"] for result in report["results"]], patterns
            )
        return Case(name, rules, given, True)

    plain = make_transaction()
    gap = send(mark(0, nonce=1))
    twice = replace(mark(2), access_list=mark(2).access_list * 2)
    third = encrypt(send(mark(2, nonce=2)), 2)
    return [
        make(
            "An encrypted transaction and an encrypted bundle run before the transactions in the clear",
            "H5.3 H8.1 H9.2",
            ([send(plain), encrypt(send(mark(0)), 0)], "COMMIT SEQUENCE_USED COMMIT"),
            ([encrypt(bind(mark(1, nonce=1), mark(1, chain_id=902)), 1, 100_000)], "COMMIT COMMIT"),
        ),
        make(
            "A revealed transaction that was inadmissible is valid neither alone nor in another encrypted bundle",
            "H5.3 H5.4 H9.2",
            ([encrypt(gap, 0), send(plain)], "SEQUENCE_GAP BAD_PLAINTEXT:SEQUENCE_GAP COMMIT"),
            ([gap, encrypt(gap, 1)], "BAD_BINDING BAD_PLAINTEXT:BAD_BINDING"),
        ),
        make(
            "Every transaction of a plaintext needs exactly one marker, and then enough declared gas",
            "H5.2 H5.3",
            (
                [
                    encrypt(send(plain), 0, gas=0),
                    encrypt(bind(mark(1), make_transaction(chain_id=902)), 1, gas=0),
                    encrypt(send(twice), 2, gas=0),
                    encrypt(bind(mark(3), mark(3, chain_id=902)), 3, gas=99_999),
                ],
                "BAD_PLAINTEXT:BAD_BINDING " * 3 + "BAD_PLAINTEXT:OVERSIZE",
            ),
        ),
        make(
            "Declared gas is spent in full",
            "H6.1 H9.1 A34.1",
            ([encrypt(send(mark(0)), 0)], "COMMIT COMMIT"),
            ([encrypt(send(mark(1, nonce=1)), 1, 100_000), third, send(mark(9))], "COMMIT COMMIT GAS_FULL BAD_BINDING"),
            ([third, send(make_transaction(nonce=2))], "GAS_FULL COMMIT"),
        ),
        make(
            "A plaintext runs although its rollup has spent its own budget",
            "A31.1 A34.1",
            ([send(make_transaction(data=b"\1" * 4_480, gas=200_200))], "COMMIT"),
            ([send(make_transaction(nonce=2)), encrypt(send(mark(0, nonce=1)), 0)], "COMMIT GAS_FULL COMMIT"),
        ),
        make(
            "A plaintext runs although it offers less than the base fee",
            "A31.1 H9.2",
            ([send(make_transaction(data=b"\1" * 4_600, gas=205_000))], "COMMIT"),
            ([encrypt(send(mark(0, nonce=1)), 0)], "COMMIT COMMIT"),
        ),
    ]


def _list_delegation_cases() -> list[Case]:
    valid = authorize()
    invalid = [
        authorize(nonce=1),
        authorize(chain_id=902),
        authorize("carol", nonce=1),
        valid._replace(y_parity=2),
        valid._replace(s=CURVE_ORDER - valid.s, y_parity=1 - valid.y_parity),
        valid._replace(r=0),
    ]
    return [
        _make_case(
            "An account delegates, still sends transactions and bundles, and removes its delegation",
            "A31.1 A32.3",
            "CCCC",
            {
                100: [_send(make_delegation(authorize("alice", nonce=1)))],
                200: [_send(make_transaction(nonce=2)), _bundle(make_transaction(nonce=3))],
                300: [_send(make_delegation(authorize("alice", nonce=5, address=bytes(20)), nonce=4))],
            },
        ),
        _make_case(
            "An authorization uses its signer's nonce, and refunds gas only if that account exists",
            "A31.1 A32.3",
            "CCI",
            {
                100: [_send(make_delegation(authorize("dave", chain_id=0)))],
                200: [_send(make_delegation(valid, nonce=1)), _send(make_transaction("bob", value=0))],
            },
        ),
        _make_case(
            "Invalid authorizations cost gas and are skipped", "A32.3", "C", {100: [_send(make_delegation(*invalid))]}
        ),
        _make_case(
            "A delegation that does not fit in the state is reverted and gets no refund",
            "A32.3 A32.4 A32.5",
            "A",
            {100: [_send(make_delegation(valid, value=0))]},
            room=0,
        ),
    ]


def _list_base_fee_cases() -> list[Case]:
    def pay(nonce: int, gwei: int = 10, **changes: Any) -> tuple[EvmTerms, list[Transaction]]:
        return _send(make_transaction(nonce=nonce, max_fee=gwei * MIN_BASE_FEE, **changes))

    other = make_transaction(chain_id=902)
    aborting = make_transaction(nonce=7, max_fee=9 * MIN_BASE_FEE, priority_fee=9 * MIN_BASE_FEE, value=ETHER)
    return [
        _make_case(
            "The base fee of one rollup rises while it uses more than half of its gas, and falls to the minimum again",
            "A31.1 A42.1 A42.2",
            "CCCCCCIICCAC",
            {
                **{1_000 * (nonce + 1): [pay(nonce)] for nonce in range(6)},
                7_000: [pay(6, 1), _bundle(other, make_transaction(nonce=6)), _send(other), pay(6, priority_fee=5)],
                8_000: [_bundle(aborting)],
                10_000: [],
                12_000: [],
                30_000: [],
                31_000: [pay(8, 1)],
            },
            evm_gas_burst=21_000,
            evm_gas_per_second=21_001,
        ),
        _make_case(
            "A burst up to the tolerance leaves the base fee at its minimum",
            "A42.1 A42.2",
            "CCCI",
            {100: [pay(0, 1), pay(1, 1)], 900: [pay(2, 1)], 1_500: [pay(3, 1)]},
            evm_gas_burst=37_000,
            evm_gas_per_second=10_000,
        ),
        _make_case(
            "The excess and the base fee have a maximum",
            "A42.1 A42.2",
            "C",
            {100: [pay(0)], 2_000: [], 4_000: []},
            evm_gas_burst=1,
            evm_gas_per_second=1,
        ),
    ]


def _list_call_cases() -> list[Case]:
    def call(nonce: int = 0, to: int = 902, suffix: bytes = b"", **changes: Any) -> Transaction:
        data = encode_crossing(to, fill(nonce + 1) + suffix)
        fields: dict[str, Any] = {"nonce": nonce, "to": CALLS_ADDRESS, "data": data, "gas": 90_000, "value": 0}
        return make_transaction(**fields | changes)

    def make(name: str, rules: str, statuses: str, *items: Any, **options: Any) -> Case:
        return _make_case(name, rules, statuses, {100: list(items)}, **{"groups": (1, 1)} | options)

    other = make_transaction(chain_id=902)
    return [
        make(
            "A call writes to another chain, which seals a system transaction", "A45.1 A45.3 A46.1", "C", _send(call())
        ),
        make(
            "System transactions and legs are in the order of execution",
            "A46.1",
            "C",
            _bundle(call(), other, call(1), call(2)),
        ),
        make(
            "A remote write is undone if its own frame, its caller or a later leg fails",
            "A45.4 A46.1",
            "AAA",
            _send(call(suffix=b"!")),
            _send(call(1, value=1)),
            _bundle(call(2), make_transaction(nonce=3, value=ETHER)),
        ),
        make(
            "A call fails without the gas for the crossing, or for the remote code",
            "A45.3",
            "AA",
            _send(call(gas=45_000)),
            _send(call(1, gas=65_000)),
        ),
        make(
            "The own chain, an unknown chain and a chain id above 64 bits are unreachable",
            "A45.1",
            "AAA",
            *(_send(call(nonce, to)) for nonce, to in enumerate((901, 999, 2**64 + 902))),
        ),
        *(
            make(
                f"Rollups of the call groups {groups} cannot call each other",
                "A45.1",
                "A",
                _send(call()),
                groups=groups,
            )
            for groups in ((0, 0), (1, 0), (1, 2))
        ),
        make("A remote write needs room on its own chain", "A32.3 A45.4", "A", _send(call()), room=0),
    ]


def _list_alias_cases() -> list[Case]:
    accounts = (("Alice on 901", 901, ALICE), ("Alice on 902", 902, ALICE), ("The highest chain id", 2**53 - 1, BOB))
    return [
        Case(name, "A45.2", {"chain_id": str(chain_id), "address": to_hex(address)}, False)
        for name, chain_id, address in accounts
    ]


def _list_cases() -> list[Case]:
    one = make_transaction()
    two = make_transaction(chain_id=902)
    bobs = make_transaction("bob")
    wordy = replace(one, data=b"\0\1" * 200)
    tipped = replace(one, priority_fee=3 * MIN_BASE_FEE, max_fee=3 * MIN_BASE_FEE)

    def require(kind: int, value: int | bytes, address: bytes = CAROL) -> EvmCondition:
        return EvmCondition(902, kind, value if isinstance(value, bytes) else value.to_bytes(32), address, fill(1))

    values = {1: 1, 2: 1, 3: START + 1, 4: START + 1, 5: 7, 6: ETHER, 7: 1}
    true = [*(require(kind, value) for kind, value in values.items()), require(8, EMPTY_CODE_HASH, bytes(20))]
    false = [require(kind, value + (-1 if kind in (2, 4) else 1)) for kind, value in values.items()]
    false.append(require(8, EMPTY_CODE_HASH))
    payments = [_send(replace(one, nonce=nonce)) for nonce in range(4)]
    aborted = "A32.2 A32.4 A32.5 A32.6"
    return [
        _make_inbox_case(),
        _make_l1_message_case(),
        *_list_encrypted_cases(),
        *_list_delegation_cases(),
        *_list_base_fee_cases(),
        *_list_call_cases(),
        _make_case(
            "A leg pays the calldata floor, whether it commits, is reverted or does not run",
            "A32.3 A32.5 A34.1",
            "CA",
            {100: [_send(wordy), _bundle(replace(wordy, nonce=1), replace(two, value=ETHER), replace(wordy, nonce=2))]},
        ),
        _make_case(
            "The gas cap is a parameter, which also sets the gas limit of blocks",
            "A29.1 A33.1",
            "IC",
            {100: [_send(replace(one, gas=30_000_001)), _send(replace(one, gas=30_000_000))]},
            evm_max_item_gas=30_000_000,
        ),
        _make_case(
            "Transfers of each type burn the base fee and pay the capped priority fee",
            "A32.3 A33.1 A33.2 A34.1",
            "CCC",
            {
                100: [
                    _send(tipped),
                    _send(replace(tipped, type=0, nonce=1)),
                    _send(replace(one, type=1, nonce=2, data=b"\0\1")),
                ]
            },
        ),
        _make_case("A bundle commits on both rollups", "A32.3 A33.2", "C", {100: [_bundle(one, two)]}),
        _make_case(
            "A leg spends ether that an earlier leg sent, but not ether that a later leg sends",
            "A32.1 A32.2",
            "AC",
            {
                100: [_bundle(bobs, replace(one, to=BOB))],
                200: [_bundle(replace(two, to=BOB), replace(bobs, chain_id=902))],
            },
        ),
        _make_case(
            "A failed leg reverts the earlier ones, and every leg pays and consumes its nonce",
            f"A32.1 {aborted}",
            "AI",
            {100: [_bundle(tipped, replace(two, value=ETHER), bobs)] * 2},
        ),
        _make_case(
            "A bundle is admitted during its last second and expires after it",
            "A31.1",
            "CI",
            {1_999: [_bundle(one, until=START + 1)], 2_000: [_bundle(two, until=START + 1)]},
        ),
        _make_case(
            "A used nonce, a nonce gap and a sender with code change nothing",
            "A31.1",
            "CIII",
            {
                100: [_send(one)],
                200: [_send(one), _bundle(two, replace(one, nonce=2)), _send(make_transaction("carol", nonce=1))],
            },
        ),
        _make_case(
            "A sender must cover the gas limits of all its legs, and the value of a plain transaction",
            "A31.1",
            "IIC",
            {
                100: [
                    _send(replace(bobs, value=1)),
                    _bundle(bobs, replace(bobs, nonce=1)),
                    _send(replace(bobs, value=0)),
                ]
            },
        ),
        _make_case(
            "The first failing admission check gives the reason",
            "A31.2",
            "CIIIIIIII",
            {
                100: [
                    _send(one),
                    _bundle(one, until=START - 1),
                    _send(make_transaction("carol")),
                    _send(make_transaction("carol", nonce=1, value=ETHER)),
                    _bundle(replace(bobs, gas=50_001), one),
                    _send(bobs, false[0]),
                    _send(replace(one, nonce=1), false[0]),
                ],
                200: [_send(replace(one, nonce=1), false[0]), _send(replace(one, nonce=1))],
            },
            evm_gas_burst=1,
            evm_gas_per_second=1,
        ),
        _make_case(
            "Each kind of condition holds at its boundary, and beyond it refuses a plain transaction for free",
            "A31.1",
            "I" * 8 + "C",
            {1_000: [*(_send(one, condition) for condition in false), _send(one, *true)]},
        ),
        _make_case(
            "A false condition of a bundle is a paid abort that precedes a failing leg",
            f"A32.1 {aborted}",
            "A",
            {1_000: [_bundle(bobs, one, conditions=(true[0], *false))]},
        ),
        _make_case(
            "A transfer aborts if its new account does not fit in its own rollup, and the coinbase needs no room",
            "A32.3 A32.4 A32.5",
            "CACC",
            {
                100: [
                    _send(one),
                    _send(replace(one, nonce=1, to=fill(9)[:20])),
                    _send(replace(one, nonce=2, to=BOB, max_fee=2 * MIN_BASE_FEE, priority_fee=1)),
                    _send(two),
                ]
            },
            room=ACCOUNT_BYTES,
        ),
        _make_case(
            "A fee recipient gets the priority fees of commits and aborts, and its account needs no room",
            "A32.5 A32.8",
            "CA",
            {
                100: [
                    _send(replace(one, to=BOB, max_fee=2 * MIN_BASE_FEE, priority_fee=1)),
                    _send(replace(one, nonce=1, to=bytes(20), max_fee=2 * MIN_BASE_FEE, priority_fee=2)),
                ]
            },
            room=0,
            fee_recipient=fill(8)[:20],
        ),
        _make_case(
            "Each rollup has a budget that admits items while it is positive and refills with block time",
            "A31.1 A34.1",
            "CCICICIC",
            {
                100: [*payments[:2], _bundle(two, replace(one, nonce=2)), _send(two)],
                101: [payments[2]],
                102: [payments[2], _send(replace(one, nonce=3, max_fee=99 * MIN_BASE_FEE))],
                90_000: [],
                90_001: [payments[3]],
            },
            evm_gas_burst=42_000,
            evm_gas_per_second=999,
        ),
        _make_case(
            "An idle rollup seals a block after two seconds, and a busy one at every height",
            "A33.1 A33.2",
            "CC",
            {1_000: [payments[0]], 1_999: [payments[1]], 2_000: [], 2_999: [], 3_000: []},
        ),
        _make_case("Each of 16 idle rollups seals a block after 2 s", "A33.1", "", {2_000: []}, idle=14),
        _make_case(
            "Among 17 rollups, those whose last block used no gas take turns to seal empty blocks",
            "A33.1",
            "C",
            {2_000: [_bundle(one, two)], 3_000: [], 4_000: [], 6_000: []},
            idle=15,
        ),
        _make_case(
            "Among 17 rollups, one with an excess does not wait for its turn",
            "A33.1",
            "C",
            {0: [payments[0]], 2_000: [], 4_000: [], 6_000: [], 8_000: []},
            idle=15,
            evm_gas_burst=1,
            evm_gas_per_second=1_000,
        ),
    ]


HANDLERS = [
    Handler(
        "evm_execution",
        """Execute transactions on a network of embedded EVM rollups (A31-A34, A42, A45, A46).
        Input: {genesis (encoded), blocks: [{time_ms (decimal), items (encoded)}]} from height 1.
        Each item is of kind 7 or is an admissible INBOX item, whose entries follow it in results (B4).
        It may also be an encrypted bundle of Ethereum transactions. Its block then has enough shares (encoded, H7), and
        results begins with the plaintexts (H8).
        Output: {blocks: [{results, system, meters, sealed, commitment (its digest)}]}. Each header is its parent's
        with the next height and view, the parent's view and digest, and the block's time.
        results has one {status (COMMIT, ABORT or INADMISSIBLE), reason} per item.
        system has the decimal value of state_bytes/<namespace> for every namespace, with 0 for an absent key.
        meters has those of the system keys meter/<namespace>/gas and meter/<namespace>/state that exist.
        sealed has one element for each rollup that sealed a block, in ascending order: {rollup, number,
        base_fee (decimal), excess (decimal), prev_randao,
        receipts: [{status (0 or 1), gas_used}], accounts (the decimal [nonce, balance] of every non-empty address),
        header_state_root, receipt_root (of the rollup's execution entry)}."""
        + CODE_DESCRIPTION,
        _run,
        _list_cases,
    ),
    Handler(
        "evm_aliases",
        """Derive the alias of an account (A45). Input: {chain_id (decimal), address}. Output: {alias}.""",
        lambda given: {"alias": to_hex(compute_alias(int(given["chain_id"]), from_hex(given["address"])))},
        _list_alias_cases,
    ),
]

"""Vectors for transactions on embedded EVM rollups (A31-A34, A42, A45, A46)."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    LEGACY_TYPE,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmCondition,
    EvmTerms,
    Transaction,
)
from sequencer_spec.evm_blocks import SealedBlock
from sequencer_spec.evm_calls import CALLS_ADDRESS, compute_alias
from sequencer_spec.execution.evm.items import ConditionKind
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
from sequencer_spec.types.encryption import compute_payer_marker
from sequencer_spec.types.genesis import EVM_VM, Genesis
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS, InboxBody
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.parameters import Parameters

ETHER = 10**18
START = samples.GENESIS.time_ms // 1_000
ALICE, BOB, CAROL = (make_transaction(name).sender for name in ("alice", "bob", "carol"))
BOBS_BALANCE = 50_000 * MIN_BASE_FEE
"""Enough for the gas limit of one transfer, but not for its value."""
ACCOUNT_BYTES = 146  # The key takes 42 bytes, the value 72 and the overhead 32.
ON_901 = make_transaction()
ON_902 = make_transaction(chain_id=902)
"""Alice's first transfer on each of the two chains."""
BY_BOB = make_transaction("bob")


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


def _describe_block(rollup_id: int, rollup: EvmRollup, block: SealedBlock) -> Json:
    addresses = sorted(from_hex(key[2:]) for key in rollup.state if key.startswith("a/"))
    return {
        "rollup": rollup_id,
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
    templates = (rollup for rollup in samples.EVM_GENESIS.rollups if rollup.vm == EVM_VM)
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


def _encode_plain(transaction: Transaction, *conditions: EvmCondition) -> bytes:
    """Sign a transaction, and return its item."""
    signed = samples.sign_as_sender(transaction)
    return encode((EvmBundle.KIND, EvmTerms(conditions=conditions), [signed.raw]))


def _encode_bundle(
    genesis: Genesis, *legs: Transaction, valid_until: int = START + 60, conditions: tuple[EvmCondition, ...] = ()
) -> bytes:
    """Bind and sign the transactions, and return their item."""
    terms = EvmTerms(valid_until, conditions)
    signed = samples.bind(terms, *legs, network_id=genesis.network_id)
    return encode((EvmBundle.KIND, terms, [leg.raw for leg in signed]))


def _make_input(genesis: Genesis, blocks: dict[int, list[bytes]]) -> Json:
    """Return the input with these blocks of items, which are keyed by their milliseconds since genesis."""
    listed = [
        {"time_ms": str(genesis.time_ms + time_ms), "items": [*map(to_hex, items)]} for time_ms, items in blocks.items()
    ]
    return {"genesis": to_wire(genesis), "blocks": listed}


class _Scenario:
    """One case, written item by item. Each item states its status, so that the case cannot miss its point.

    Times count from the genesis. The options are those of `_make_genesis`.
    """

    def __init__(self, name: str, *, rules: str, first_block_ms: int = 100, **options: Any) -> None:
        self._name = name
        self._rules = rules
        self._genesis = _make_genesis(**options)
        self._blocks: dict[int, list[bytes]] = {}
        self._statuses: list[str] = []
        self.begin_block(first_block_ms)

    def begin_block(self, time_ms: int) -> None:
        """Add an empty block, which gets the following items."""
        self._items: list[bytes] = []
        self._blocks[time_ms] = self._items

    def send(self, transaction: Transaction, *conditions: EvmCondition, expect: str = "COMMIT") -> None:
        """Add a plain transaction."""
        self._items.append(_encode_plain(transaction, *conditions))
        self._statuses.append(expect)

    def bundle(self, *legs: Transaction, expect: str = "COMMIT", **terms: Any) -> None:
        """Add a bundle, whose terms are the options of `_encode_bundle`."""
        self._items.append(_encode_bundle(self._genesis, *legs, **terms))
        self._statuses.append(expect)

    def to_case(self) -> Case:
        """Run the blocks and return the case. Raise `AssertionError` if an item has an unexpected status."""
        given = _make_input(self._genesis, self._blocks)
        code_results: dict[bytes, CodeResult] = {}
        reports = _run(given, run_code=record_results(code_results, run_program))["blocks"]
        statuses = [result["status"] for block in reports for result in block["results"]]
        if statuses != self._statuses:
            raise AssertionError(f"the statuses are {statuses} in the case: {self._name}")
        is_negative = any(status != "COMMIT" for status in statuses)
        return Case(self._name, self._rules, given | render_results(code_results), is_negative)


def _list_simplest_cases() -> Iterator[Case]:
    """Yield a block without items, one with a transaction, and one with a bundle."""
    yield _Scenario("An empty block soon after the genesis seals nothing", rules="A33.1").to_case()

    scenario = _Scenario("One transfer commits, and its rollup seals a block", rules="A32.3 A33.1")
    scenario.send(ON_901)
    yield scenario.to_case()

    scenario = _Scenario("A bundle commits on both rollups", rules="A32.3 A33.2")
    scenario.bundle(ON_901, ON_902)
    yield scenario.to_case()


def _make_l1_genesis(**parameters: Any) -> Genesis:
    """Return a network with an L1, whose rollups have no accounts and no room for any."""
    genesis = _make_genesis(**parameters)
    rollups = tuple(replace(rollup, state=(), state_quota=0) for rollup in genesis.rollups)
    return add_l1(replace(genesis, rollups=rollups))


def _certify_ranges(genesis: Genesis, *ranges: list[bytes]) -> Iterator[bytes]:
    """Yield the INBOX item of each range of entries, from the start of the inbox."""
    index = 0
    inbox_hash = bytes(32)
    for entries in ranges:
        body = InboxBody(epoch=0, first_index=index, previous_hash=inbox_hash, entries=tuple(entries), signers=())
        yield certify(genesis.hash, body, ["v0"])
        index += len(entries)
        inbox_hash = body.inbox_hash


def _make_inbox_case() -> Case:
    genesis = _make_l1_genesis(evm_gas_burst=1, evm_gas_per_second=1)
    plain = _encode_plain(make_transaction())
    tipped = _encode_plain(make_transaction(nonce=1, max_fee=2 * MIN_BASE_FEE, priority_fee=1))
    forced_only = _encode_plain(make_transaction(nonce=2, gas=30_000, access_list=((FORCED_ONLY_ADDRESS, ()),)))
    oversized = _encode_plain(make_transaction(nonce=3, gas=500_001))  # A forced item may have 500,000 gas.
    aborting = _encode_bundle(genesis, make_transaction(nonce=3, max_fee=2 * MIN_BASE_FEE, priority_fee=1, value=ETHER))
    forced = [force(item) for item in (tipped, forced_only, oversized, aborting)]
    deposit_range, forced_range = _certify_ranges(genesis, [deposit(samples.EVM, ALICE, gwei=10**9)], forced)
    return Case(
        name="A deposit seals a block, and forced transactions ignore the gas budget, the base fee and a full state",
        rules="B5.2 B8.3 B8.4 B8.6 B8.7",
        input=_make_input(genesis, {1: [deposit_range], 2: [plain, tipped, forced_only], 3: [tipped, forced_range]}),
        is_negative=True,
    )


def _make_l1_message_case() -> Case:
    genesis = _make_l1_genesis()
    message = deposit(samples.EVM, fill(0x80), gwei=1)
    other_deposits = [
        deposit(samples.EVM, L1_MESSAGES_ADDRESS, gwei=1),
        deposit(samples.EVM, fill(0x80), gwei=0),
        deposit(samples.EVM, fill(0x80), gwei=2),
        deposit(rollup=999, recipient=fill(0x80), gwei=1),
    ]
    deposit_range, message_range = _certify_ranges(genesis, other_deposits, [message, message])
    return Case(
        name="Only a deposit of 1 gwei without an address is an L1 message, and equal ones are stored in a full state",
        rules="B5.3 B11.1 B11.2",
        input=_make_input(genesis, {1: [deposit_range], 2: [message_range]}),
        is_negative=True,
    )


class _EncryptedScenario:
    """One case with encrypted bundles, for which Alice pays. Its blocks are a millisecond apart."""

    def __init__(self, name: str, *, rules: str) -> None:
        self._name = name
        self._rules = rules
        genesis = _make_genesis(evm_gas_burst=200_000, evm_gas_per_second=1_000)
        self.genesis = encrypted_bundles.add_encryption_keys(replace(genesis, fee_balances=((samples.ALICE, 10**9),)))
        self._blocks: list[list[bytes]] = []
        self._outcomes: list[str] = []

    def mark(self, *, sequence: int, **changes: Any) -> Transaction:
        """Return a transfer whose payer marker names the encrypted bundle with this sequence number."""
        marker = compute_payer_marker(encrypted_bundles.make_outer(self.genesis, sequence=sequence))
        return make_transaction(access_list=((PAYER_MARKER_ADDRESS, (marker,)),), **changes)

    def encrypt(self, *legs: Transaction, sequence: int, gas: int = 50_000) -> bytes:
        """Return the encrypted item of one plain transaction, or of a bundle of several."""
        plaintext = _encode_plain(legs[0]) if len(legs) == 1 else _encode_bundle(self.genesis, *legs)
        outer = encrypted_bundles.make_outer(self.genesis, gas, sequence=sequence)
        recipients = encrypted_bundles.get_recipients(self.genesis.committee)
        encrypted = encrypted_bundles.encrypt_message(plaintext + b"\x80", outer, recipients)
        return encode(samples.sign_bundle(encrypted))

    def add_block(self, *items: bytes, expect: str) -> None:
        """Add a block. `expect` has the reason or else the status of each plaintext, and then of each item."""
        self._blocks.append(list(items))
        self._outcomes.append(expect)

    def to_case(self) -> Case:
        """Run the blocks, check their outcomes, and return the case with the decryption shares that they need."""
        given = _make_input(self.genesis, dict(enumerate(self._blocks, 1)))
        release = partial(release_shares, validators=[0])
        reports = _run(given, partial(record_shares, source=release))["blocks"]
        for report, expected in zip(reports, self._outcomes, strict=True):
            outcomes = [result["reason"] or result["status"] for result in report["results"]]
            encrypted_bundles.check_outcomes(outcomes, expected)
        return Case(self._name, self._rules, given, is_negative=True)


def _list_plaintext_cases() -> Iterator[Case]:
    """Yield cases that show when a plaintext runs, and how its marker ties it to one encrypted bundle."""
    scenario = _EncryptedScenario(
        "An encrypted transaction and an encrypted bundle run before the transactions in the clear",
        rules="H5.3 H8.1 H9.2",
    )
    encrypted = scenario.encrypt(scenario.mark(sequence=0), sequence=0)
    scenario.add_block(_encode_plain(ON_901), encrypted, expect="COMMIT SEQUENCE_USED COMMIT")
    legs = [scenario.mark(sequence=1, nonce=1), scenario.mark(sequence=1, chain_id=902)]
    scenario.add_block(scenario.encrypt(*legs, sequence=1, gas=100_000), expect="COMMIT COMMIT")
    yield scenario.to_case()

    scenario = _EncryptedScenario(
        "A revealed transaction that was inadmissible is valid neither alone nor in another encrypted bundle",
        rules="H5.3 H5.4 H9.2",
    )
    early = scenario.mark(sequence=0, nonce=1)
    scenario.add_block(
        scenario.encrypt(early, sequence=0),
        _encode_plain(ON_901),
        expect="SEQUENCE_GAP BAD_PLAINTEXT:SEQUENCE_GAP COMMIT",
    )
    scenario.add_block(
        _encode_plain(early), scenario.encrypt(early, sequence=1), expect="BAD_BINDING BAD_PLAINTEXT:BAD_BINDING"
    )
    yield scenario.to_case()

    scenario = _EncryptedScenario(
        "Every transaction of a plaintext needs exactly one marker, and then enough declared gas", rules="H5.2 H5.3"
    )
    marked_twice = make_transaction(access_list=scenario.mark(sequence=2).access_list * 2)
    scenario.add_block(
        scenario.encrypt(ON_901, sequence=0, gas=0),
        scenario.encrypt(scenario.mark(sequence=1), ON_902, sequence=1, gas=0),
        scenario.encrypt(marked_twice, sequence=2, gas=0),
        # The two transactions have 50,000 gas each.
        scenario.encrypt(scenario.mark(sequence=3), scenario.mark(sequence=3, chain_id=902), sequence=3, gas=99_999),
        expect="BAD_PLAINTEXT:BAD_BINDING " * 3 + "BAD_PLAINTEXT:OVERSIZE",
    )
    yield scenario.to_case()


def _list_declared_gas_cases() -> Iterator[Case]:
    """Yield cases in which encrypted bundles have their own budget and price of gas."""
    scenario = _EncryptedScenario("Declared gas is spent in full", rules="H6.1 H9.1 A34.1")
    first = scenario.encrypt(scenario.mark(sequence=0), sequence=0)
    second = scenario.encrypt(scenario.mark(sequence=1, nonce=1), sequence=1, gas=100_000)
    third = scenario.encrypt(scenario.mark(sequence=2, nonce=2), sequence=2)
    unencrypted = _encode_plain(scenario.mark(sequence=9))
    scenario.add_block(first, expect="COMMIT COMMIT")
    scenario.add_block(second, third, unencrypted, expect="COMMIT COMMIT GAS_FULL BAD_BINDING")
    scenario.add_block(third, _encode_plain(make_transaction(nonce=2)), expect="GAS_FULL COMMIT")
    yield scenario.to_case()

    scenario = _EncryptedScenario("A plaintext runs although its rollup has spent its own budget", rules="A31.1 A34.1")
    # The calldata floor of 21,000 + 40 * 4,480 gas overdraws the budget of 200,000, but does not raise the base fee.
    scenario.add_block(_encode_plain(make_transaction(data=b"\1" * 4_480, gas=200_200)), expect="COMMIT")
    encrypted = scenario.encrypt(scenario.mark(sequence=0, nonce=1), sequence=0)
    scenario.add_block(_encode_plain(make_transaction(nonce=2)), encrypted, expect="COMMIT GAS_FULL COMMIT")
    yield scenario.to_case()

    scenario = _EncryptedScenario("A plaintext runs although it offers less than the base fee", rules="A31.1 H9.2")
    # The calldata floor of 21,000 + 40 * 4,600 gas exceeds the tolerance of 200,500, so the base fee rises.
    scenario.add_block(_encode_plain(make_transaction(data=b"\1" * 4_600, gas=205_000)), expect="COMMIT")
    encrypted = scenario.encrypt(scenario.mark(sequence=0, nonce=1), sequence=0)
    scenario.add_block(encrypted, expect="COMMIT COMMIT")
    yield scenario.to_case()


def _list_delegation_cases() -> Iterator[Case]:
    """Yield cases with authorizations (EIP-7702)."""
    scenario = _Scenario(
        "An account delegates, still sends transactions and bundles, and removes its delegation", rules="A31.1 A32.3"
    )
    scenario.send(make_delegation(authorize("alice", nonce=1)))
    scenario.begin_block(time_ms=200)
    scenario.send(make_transaction(nonce=2))
    scenario.bundle(make_transaction(nonce=3))
    scenario.begin_block(time_ms=300)
    scenario.send(make_delegation(authorize("alice", nonce=5, address=bytes(20)), nonce=4))
    yield scenario.to_case()

    valid = authorize("bob")
    scenario = _Scenario(
        "An authorization uses its signer's nonce, and refunds gas only if that account exists", rules="A31.1 A32.3"
    )
    scenario.send(make_delegation(authorize("dave", chain_id=0)))
    scenario.begin_block(time_ms=200)
    scenario.send(make_delegation(valid, nonce=1))
    scenario.send(make_transaction("bob", value=0), expect="INADMISSIBLE")
    yield scenario.to_case()

    scenario = _Scenario("Invalid authorizations cost gas and are skipped", rules="A32.3")
    invalid = [
        authorize(nonce=1),
        authorize(chain_id=902),
        authorize("carol", nonce=1),
        valid._replace(y_parity=2),
        valid._replace(s=CURVE_ORDER - valid.s, y_parity=1 - valid.y_parity),
        valid._replace(r=0),
    ]
    scenario.send(make_delegation(*invalid))
    yield scenario.to_case()

    scenario = _Scenario(
        "A delegation that does not fit in the state is reverted and gets no refund", rules="A32.3 A32.4 A32.5", room=0
    )
    scenario.send(make_delegation(valid, value=0), expect="ABORT")
    yield scenario.to_case()


def _list_base_fee_cases() -> Iterator[Case]:
    """Yield cases in which the base fee follows the use of gas. By default, a transaction offers the minimum."""
    high_fee = 10 * MIN_BASE_FEE
    scenario = _Scenario(
        "The base fee of one rollup rises while it uses more than half of its gas, and falls to the minimum again",
        rules="A31.1 A42.1 A42.2",
        first_block_ms=1_000,
        evm_gas_burst=21_000,
        evm_gas_per_second=21_001,
    )
    for nonce in range(6):
        scenario.send(make_transaction(nonce=nonce, max_fee=high_fee))
        scenario.begin_block(time_ms=2_000 + 1_000 * nonce)
    scenario.send(make_transaction(nonce=6), expect="INADMISSIBLE")
    scenario.bundle(ON_902, make_transaction(nonce=6), expect="INADMISSIBLE")
    scenario.send(ON_902)
    scenario.send(make_transaction(nonce=6, max_fee=high_fee, priority_fee=5))
    scenario.begin_block(time_ms=8_000)
    overdraft = make_transaction(nonce=7, max_fee=9 * MIN_BASE_FEE, priority_fee=9 * MIN_BASE_FEE, value=ETHER)
    scenario.bundle(overdraft, expect="ABORT")
    for time_ms in (10_000, 12_000, 30_000, 31_000):
        scenario.begin_block(time_ms)
    scenario.send(make_transaction(nonce=8))
    yield scenario.to_case()

    scenario = _Scenario(
        "A burst up to the tolerance leaves the base fee at its minimum",
        rules="A42.1 A42.2",
        # The tolerance is the burst plus half the rate, which is the 42,000 gas of two transfers.
        evm_gas_burst=37_000,
        evm_gas_per_second=10_000,
    )
    scenario.send(make_transaction(nonce=0))
    scenario.send(make_transaction(nonce=1))
    scenario.begin_block(time_ms=900)
    scenario.send(make_transaction(nonce=2))
    scenario.begin_block(time_ms=1_500)
    scenario.send(make_transaction(nonce=3), expect="INADMISSIBLE")
    yield scenario.to_case()

    scenario = _Scenario(
        "The excess and the base fee have a maximum", rules="A42.1 A42.2", evm_gas_burst=1, evm_gas_per_second=1
    )
    scenario.send(make_transaction(max_fee=high_fee))
    scenario.begin_block(time_ms=2_000)
    scenario.begin_block(time_ms=4_000)
    yield scenario.to_case()


def _list_call_cases() -> Iterator[Case]:
    """Yield cases in which a transaction on chain 901 calls the marker contract of another chain."""

    def call(
        *, nonce: int = 0, target_chain: int = 902, reverts: bool = False, gas: int = 90_000, value: int = 0
    ) -> Transaction:
        marker = fill(nonce + 1)
        data = encode_crossing(target_chain, marker + b"!" if reverts else marker)
        return make_transaction(nonce=nonce, to=CALLS_ADDRESS, data=data, gas=gas, value=value)

    scenario = _Scenario(
        "A call writes to another chain, which seals a system transaction", rules="A45.1 A45.3 A46.1", groups=(1, 1)
    )
    scenario.send(call())
    yield scenario.to_case()

    scenario = _Scenario("System transactions and legs are in the order of execution", rules="A46.1", groups=(1, 1))
    scenario.bundle(call(), ON_902, call(nonce=1), call(nonce=2))
    yield scenario.to_case()

    scenario = _Scenario(
        "A remote write is undone if its own frame, its caller or a later leg fails", rules="A45.4 A46.1", groups=(1, 1)
    )
    scenario.send(call(reverts=True), expect="ABORT")
    scenario.send(call(nonce=1, value=1), expect="ABORT")
    scenario.bundle(call(nonce=2), make_transaction(nonce=3, value=ETHER), expect="ABORT")
    yield scenario.to_case()

    scenario = _Scenario(
        "A call fails without the gas for the crossing, or for the remote code", rules="A45.3", groups=(1, 1)
    )
    scenario.send(call(gas=45_000), expect="ABORT")
    scenario.send(call(nonce=1, gas=65_000), expect="ABORT")
    yield scenario.to_case()

    scenario = _Scenario(
        "The own chain, an unknown chain and a chain id above 64 bits are unreachable", rules="A45.1", groups=(1, 1)
    )
    for nonce, chain_id in enumerate((901, 999, 2**64 + 902)):
        scenario.send(call(nonce=nonce, target_chain=chain_id), expect="ABORT")
    yield scenario.to_case()

    for groups in ((0, 0), (1, 0), (1, 2)):
        scenario = _Scenario(
            f"Rollups of the call groups {groups} cannot call each other", rules="A45.1", groups=groups
        )
        scenario.send(call(), expect="ABORT")
        yield scenario.to_case()

    scenario = _Scenario("A remote write needs room on its own chain", rules="A32.3 A45.4", groups=(1, 1), room=0)
    scenario.send(call(), expect="ABORT")
    yield scenario.to_case()


def _list_execution_cases() -> Iterator[Case]:
    """Yield cases that show what transactions and the legs of bundles do and pay."""
    overdraft = replace(ON_902, value=ETHER)
    tipped = make_transaction(priority_fee=3 * MIN_BASE_FEE, max_fee=3 * MIN_BASE_FEE)
    scenario = _Scenario(
        "A leg pays the calldata floor, whether it commits, is reverted or does not run", rules="A32.3 A32.5 A34.1"
    )
    with_data = make_transaction(data=b"\0\1" * 200)
    scenario.send(with_data)
    scenario.bundle(replace(with_data, nonce=1), overdraft, replace(with_data, nonce=2), expect="ABORT")
    yield scenario.to_case()

    scenario = _Scenario(
        "The gas cap is a parameter, which also sets the gas limit of blocks",
        rules="A29.1 A33.1",
        evm_max_item_gas=30_000_000,
    )
    scenario.send(make_transaction(gas=30_000_001), expect="INADMISSIBLE")
    scenario.send(make_transaction(gas=30_000_000))
    yield scenario.to_case()

    scenario = _Scenario(
        "Transfers of each type burn the base fee and pay the capped priority fee", rules="A32.3 A33.1 A33.2 A34.1"
    )
    scenario.send(tipped)
    scenario.send(replace(tipped, type=LEGACY_TYPE, nonce=1))
    scenario.send(make_transaction(type=1, nonce=2, data=b"\0\1"))
    yield scenario.to_case()

    scenario = _Scenario(
        "A leg spends ether that an earlier leg sent, but not ether that a later leg sends", rules="A32.1 A32.2"
    )
    scenario.bundle(BY_BOB, replace(ON_901, to=BOB), expect="ABORT")
    scenario.begin_block(time_ms=200)
    scenario.bundle(replace(ON_902, to=BOB), replace(BY_BOB, chain_id=902))
    yield scenario.to_case()

    scenario = _Scenario(
        "A failed leg reverts the earlier ones, and every leg pays and consumes its nonce",
        rules="A32.1 A32.2 A32.4 A32.5 A32.6",
    )
    scenario.bundle(tipped, overdraft, BY_BOB, expect="ABORT")
    scenario.bundle(tipped, overdraft, BY_BOB, expect="INADMISSIBLE")
    yield scenario.to_case()


def _require(kind: ConditionKind, value: int | bytes, address: bytes = CAROL) -> EvmCondition:
    """Return a condition on chain 902, by default about Carol's account or her only storage slot."""
    word = value if isinstance(value, bytes) else value.to_bytes(32)
    return EvmCondition(chain_id=902, kind=kind.value, value=word, address=address, slot=fill(1))


def _list_admission_cases() -> Iterator[Case]:
    """Yield cases with items that are inadmissible, and so pay nothing."""
    scenario = _Scenario(
        "A bundle is admitted during its last second and expires after it", rules="A31.1", first_block_ms=1_999
    )
    scenario.bundle(ON_901, valid_until=START + 1)
    scenario.begin_block(time_ms=2_000)
    scenario.bundle(ON_902, valid_until=START + 1, expect="INADMISSIBLE")
    yield scenario.to_case()

    scenario = _Scenario("A used nonce, a nonce gap and a sender with code change nothing", rules="A31.1")
    scenario.send(ON_901)
    scenario.begin_block(time_ms=200)
    scenario.send(ON_901, expect="INADMISSIBLE")
    scenario.bundle(ON_902, make_transaction(nonce=2), expect="INADMISSIBLE")
    scenario.send(make_transaction("carol", nonce=1), expect="INADMISSIBLE")
    yield scenario.to_case()

    scenario = _Scenario(
        "A sender must cover the gas limits of all its legs, and the value of a plain transaction", rules="A31.1"
    )
    scenario.send(replace(BY_BOB, value=1), expect="INADMISSIBLE")
    scenario.bundle(BY_BOB, replace(BY_BOB, nonce=1), expect="INADMISSIBLE")
    scenario.send(replace(BY_BOB, value=0))
    yield scenario.to_case()

    scenario = _Scenario(
        "The first failing admission check gives the reason", rules="A31.2", evm_gas_burst=1, evm_gas_per_second=1
    )
    false_condition = _require(ConditionKind.MIN_NUMBER, 2)
    scenario.send(ON_901)
    scenario.bundle(ON_901, valid_until=START - 1, expect="INADMISSIBLE")
    scenario.send(make_transaction("carol"), expect="INADMISSIBLE")
    scenario.send(make_transaction("carol", nonce=1, value=ETHER), expect="INADMISSIBLE")
    # Bob can pay for only 50,000 gas.
    scenario.bundle(replace(BY_BOB, gas=50_001), ON_901, expect="INADMISSIBLE")
    scenario.send(BY_BOB, false_condition, expect="INADMISSIBLE")
    scenario.send(make_transaction(nonce=1), false_condition, expect="INADMISSIBLE")
    scenario.begin_block(time_ms=200)
    scenario.send(make_transaction(nonce=1), false_condition, expect="INADMISSIBLE")
    scenario.send(make_transaction(nonce=1), expect="INADMISSIBLE")
    yield scenario.to_case()


def _list_condition_cases() -> Iterator[Case]:
    """Yield cases with each kind of condition, in a first block one second after the genesis."""
    true_values = {
        ConditionKind.MIN_NUMBER: 1,
        ConditionKind.MAX_NUMBER: 1,
        ConditionKind.MIN_TIMESTAMP: START + 1,
        ConditionKind.MAX_TIMESTAMP: START + 1,
        ConditionKind.STORAGE: 7,
        ConditionKind.BALANCE: ETHER,
        ConditionKind.NONCE: 1,
    }
    holding = []
    failing = []
    for kind, value in true_values.items():
        is_maximum = kind in (ConditionKind.MAX_NUMBER, ConditionKind.MAX_TIMESTAMP)
        holding.append(_require(kind, value))
        failing.append(_require(kind, value - 1 if is_maximum else value + 1))
    holding.append(_require(ConditionKind.CODE_HASH, EMPTY_CODE_HASH, address=bytes(20)))
    failing.append(_require(ConditionKind.CODE_HASH, EMPTY_CODE_HASH, address=CAROL))

    scenario = _Scenario(
        "Each kind of condition holds at its boundary, and beyond it refuses a plain transaction for free",
        rules="A31.1",
        first_block_ms=1_000,
    )
    for condition in failing:
        scenario.send(ON_901, condition, expect="INADMISSIBLE")
    scenario.send(ON_901, *holding)
    yield scenario.to_case()

    scenario = _Scenario(
        "A false condition of a bundle is a paid abort that precedes a failing leg",
        rules="A32.1 A32.2 A32.4 A32.5 A32.6",
        first_block_ms=1_000,
    )
    scenario.bundle(BY_BOB, ON_901, conditions=(holding[0], *failing), expect="ABORT")
    yield scenario.to_case()


def _list_resource_cases() -> Iterator[Case]:
    """Yield cases in which a rollup reaches its state quota or its gas budget."""
    tipped = make_transaction(to=BOB, max_fee=2 * MIN_BASE_FEE, priority_fee=1)
    scenario = _Scenario(
        "A transfer aborts if its new account does not fit in its own rollup, and the coinbase needs no room",
        rules="A32.3 A32.4 A32.5",
        room=ACCOUNT_BYTES,
    )
    scenario.send(ON_901)
    scenario.send(make_transaction(nonce=1, to=fill(9)[:20]), expect="ABORT")
    scenario.send(replace(tipped, nonce=2))
    scenario.send(ON_902)
    yield scenario.to_case()

    scenario = _Scenario(
        "A fee recipient gets the priority fees of commits and aborts, and its account needs no room",
        rules="A32.5 A32.8",
        room=0,
        fee_recipient=fill(8)[:20],
    )
    scenario.send(tipped)
    scenario.send(replace(tipped, nonce=1, to=bytes(20), priority_fee=2), expect="ABORT")
    yield scenario.to_case()

    scenario = _Scenario(
        "Each rollup has a budget that admits items while it is positive and refills with block time",
        rules="A31.1 A34.1",
        evm_gas_burst=42_000,
        evm_gas_per_second=999,
    )
    scenario.send(make_transaction(nonce=0))
    scenario.send(make_transaction(nonce=1))
    scenario.bundle(ON_902, make_transaction(nonce=2), expect="INADMISSIBLE")
    scenario.send(ON_902)
    # Two transfers emptied the budget at 100 ms. At 999 gas per second, it takes 2 ms to regain one gas.
    scenario.begin_block(time_ms=101)
    scenario.send(make_transaction(nonce=2), expect="INADMISSIBLE")
    scenario.begin_block(time_ms=102)
    scenario.send(make_transaction(nonce=2))
    scenario.send(make_transaction(nonce=3, max_fee=99 * MIN_BASE_FEE), expect="INADMISSIBLE")
    scenario.begin_block(time_ms=90_000)
    scenario.begin_block(time_ms=90_001)
    scenario.send(make_transaction(nonce=3))
    yield scenario.to_case()


def _list_sealing_cases() -> Iterator[Case]:
    """Yield cases that show when a rollup seals an empty block."""
    scenario = _Scenario(
        "An idle rollup seals a block after two seconds, and a busy one at every height",
        rules="A33.1 A33.2",
        first_block_ms=1_000,
    )
    scenario.send(make_transaction(nonce=0))
    scenario.begin_block(time_ms=1_999)
    scenario.send(make_transaction(nonce=1))
    for time_ms in (2_000, 2_999, 3_000):
        scenario.begin_block(time_ms)
    yield scenario.to_case()

    scenario = _Scenario(
        "Each of 16 idle rollups seals a block after 2 s", rules="A33.1", first_block_ms=2_000, idle=14
    )
    yield scenario.to_case()

    scenario = _Scenario(
        "Among 17 rollups, those whose last block used no gas take turns to seal empty blocks",
        rules="A33.1",
        first_block_ms=2_000,
        idle=15,
    )
    scenario.bundle(ON_901, ON_902)
    for time_ms in (3_000, 4_000, 6_000):
        scenario.begin_block(time_ms)
    yield scenario.to_case()

    scenario = _Scenario(
        "Among 17 rollups, one with an excess does not wait for its turn",
        rules="A33.1",
        first_block_ms=0,
        idle=15,
        evm_gas_burst=1,
        evm_gas_per_second=1_000,
    )
    scenario.send(ON_901)
    for time_ms in (2_000, 4_000, 6_000, 8_000):
        scenario.begin_block(time_ms)
    yield scenario.to_case()


def _list_cases() -> Iterator[Case]:
    yield from _list_simplest_cases()
    yield from _list_execution_cases()
    yield from _list_admission_cases()
    yield from _list_condition_cases()
    yield from _list_resource_cases()
    yield from _list_sealing_cases()
    yield from _list_base_fee_cases()
    yield from _list_delegation_cases()
    yield from _list_call_cases()
    yield from _list_plaintext_cases()
    yield from _list_declared_gas_cases()
    yield _make_inbox_case()
    yield _make_l1_message_case()


def _list_alias_cases() -> Iterator[Case]:
    def case(name: str, *, chain_id: int, address: bytes) -> Case:
        return Case(name, "A45.2", {"chain_id": str(chain_id), "address": to_hex(address)})

    yield case("The zero address on chain 1", chain_id=1, address=bytes(20))
    yield case("Alice on 901", chain_id=901, address=ALICE)
    yield case("Alice on 902", chain_id=902, address=ALICE)
    yield case("The highest chain id", chain_id=2**53 - 1, address=BOB)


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

"""Cases for wrappers on external Ethereum rollups and for mixed bundles (A36, A47, A48)."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import (
    CURVE_ORDER,
    LEGACY_TYPE,
    MARKER_ADDRESS,
    MIN_BASE_FEE,
    PAYER_MARKER_ADDRESS,
    EvmTerms,
    Transaction,
    compute_binding,
    sign_transaction,
)
from sequencer_spec.evm_calls import CALLS_ADDRESS
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Message
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.evm.vault import RELEASE_SELECTOR, VAULT_ADDRESS
from sequencer_spec.execution.vm import State, measure
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT, PROGRAMS, encode_crossing, encode_send, encode_take
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, DELTA, FEED, balance, make_genesis
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, make_early, op, put, ref
from sequencer_spec.generators.samples import (
    authorize,
    fill,
    list_executors,
    make_delegation,
    make_transaction,
    sign_as_sender,
)
from sequencer_spec.types.bundle import Leg, TimeWindow
from sequencer_spec.types.genesis import GETH_VM, Genesis, Rollup, RollupKind
from sequencer_spec.types.inbox import FORCED_ONLY_ADDRESS
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.wrappers import COURIER_KEY, PERMIT_GAS, compute_delivery_gas, compute_extra

# Two embedded EVM rollups in a call group, an external one, and a geth rollup.
ONE = 8
TWO = 9
REMOTE = 10
GETH = 11
PARTNER = GETH
"""A second external rollup, which is the geth rollup or an EVM rollup in its place."""
RELEASE_GAS = 50_000
RELEASE_COST = RELEASE_GAS * MIN_BASE_FEE
DECLARED_PUT = leg(ALPHA, op("set", "kv/a", 1), access={"kv/a": WRITE})
ALICE_ADDRESS = make_transaction("alice").sender
_CHAIN_ID_OFFSET = 900


def get_chain_id(rollup: RollupId) -> int:
    """Return the chain id of one of the Ethereum rollups."""
    return _CHAIN_ID_OFFSET + rollup


def make_contract_state(address: bytes, code: bytes) -> State:
    """Return the state entries of a contract whose code fits in one chunk."""
    code_hash = keccak(code)
    return {f"a/{address.hex()}": Account(nonce=1, code_hash=code_hash).to_bytes(), f"c/{code_hash.hex()}/0": code}


def make_embedded_evm(rollup: RollupId, name: str, state: State, quota: int) -> Rollup:
    """Return an embedded EVM rollup in call group 1."""
    return Rollup(
        id=rollup,
        name=name,
        vm="evm",
        kind=RollupKind.EMBEDDED,
        state=tuple(sorted(state.items())),
        chain_id=get_chain_id(rollup),
        state_quota=quota,
        call_group=1,
    )


def _make_external_rollup(rollup: RollupId, name: str, vm: str, state: State) -> Rollup:
    return Rollup(
        id=rollup,
        name=name,
        vm=vm,
        kind=RollupKind.EXTERNAL,
        state=tuple(sorted(state.items())),
        executors=list_executors(f"{name}-", 1),
        chain_id=get_chain_id(rollup),
        gas_per_second=2**22,
    )


def make_ethereum_genesis(
    is_full: bool = False, has_l1: bool = False, has_vault: bool = False, has_geth: bool = False, **parameters: Any
) -> Genesis:
    """Add the Ethereum rollups, on which Alice is rich and Carol has code. With `is_full`, they have no room."""
    state: State = {f"a/{ALICE_ADDRESS.hex()}": Account(balance=10**18).to_bytes()}
    state |= make_contract_state(make_transaction("carol").sender, b"\0")
    for address, code in PROGRAMS.items():
        state |= make_contract_state(address, code)
    if has_vault:  # Nodes do not interpret its code, so any program that succeeds can stand for it.
        vault = Account(nonce=1, balance=RELEASE_COST, code_hash=keccak(PROGRAMS[MAILBOX_ADDRESS]))
        state[f"a/{VAULT_ADDRESS.hex()}"] = vault.to_bytes()
    quota = measure(state) + (0 if is_full else 10**6)
    embedded_state = {} if has_l1 else state
    rollups = [
        make_embedded_evm(ONE, "one", embedded_state, quota),
        make_embedded_evm(TWO, "two", embedded_state, quota),
        _make_external_rollup(REMOTE, "remote", vm="evm", state=state),
    ]
    if has_geth:
        rollups.append(_make_external_rollup(GETH, "geth", vm="geth", state=state))
    genesis = make_genesis(has_executors=True, has_l1=has_l1, **parameters)
    return replace(genesis, rollups=(*genesis.rollups, *rollups))


def pay(rollup: RollupId, nonce: int = 0, **changes: Any) -> Transaction:
    """Return an unsigned ether transfer of Alice."""
    return make_transaction(**{"chain_id": get_chain_id(rollup), "nonce": nonce, **changes})


def encode_plain(transaction: Transaction) -> bytes:
    """Sign a transaction for an embedded rollup, and return it as an item without conditions."""
    return encode((EvmBundle.KIND, EvmTerms(), [sign_as_sender(transaction).raw]))


def release(rollup: RollupId, advance: int) -> Transaction:
    """Return a call with which Bob, who has no ether, asks the vault for an advance. It needs `RELEASE_COST`."""
    data = RELEASE_SELECTOR + advance.to_bytes(32) + bytes(96)
    return pay(
        rollup,
        sender="bob",
        to=VAULT_ADDRESS,
        data=data,
        value=0,
        gas=RELEASE_GAS,
        max_fee=MIN_BASE_FEE,
        priority_fee=0,
    )


def _revert(rollup: RollupId, nonce: int = 0) -> Transaction:
    return pay(rollup, nonce, to=MARKER_CONTRACT, data=fill(1) + b"!", gas=60_000)


def make_message(destination: RollupId, topic: int = 0, payload: bytes = b"x") -> Message:
    """Return a mailbox message."""
    return Message(
        sender=bytes(20), chain_id=get_chain_id(destination), receiver=bytes(20), topic=fill(topic), payload=payload
    )


def send_message(rollup: RollupId, message: Message, nonce: int = 0) -> Transaction:
    """Return a call with which the mailbox sends the message."""
    return pay(rollup, nonce, to=MAILBOX_ADDRESS, data=encode_send(get_chain_id(rollup), message))


def take_message(source: RollupId, message: Message, nonce: int = 0) -> Transaction:
    """Return a call with which the mailbox of the destination takes the message."""
    destination = message.chain_id - _CHAIN_ID_OFFSET
    return pay(destination, nonce, to=MAILBOX_ADDRESS, data=encode_take(get_chain_id(source), message))


def make_plain_leg(*transactions: Transaction, rollup: RollupId = REMOTE) -> Leg:
    """Return the leg of a plain wrapper."""
    signed = [transaction if transaction.r else sign_as_sender(transaction) for transaction in transactions]
    return leg(
        rollup,
        op("transact", sum(transaction.gas for transaction in signed)),
        entries=[transaction.raw for transaction in signed],
    )


def make_opaque_leg(rollup: RollupId, gas: int, *entries: Transaction | bytes) -> Leg:
    """Return the leg of a plain wrapper with any declared gas and any entries."""
    encoded = [entry if isinstance(entry, bytes) else sign_as_sender(entry).raw for entry in entries]
    return leg(rollup, op("transact", gas), entries=encoded)


class BadEntry(NamedTuple):
    """An entry that no plain wrapper can run, and the reason of its failure."""

    description: str
    reason: str
    data: bytes


def list_bad_entries(rollup: RollupId) -> list[BadEntry]:
    """Return entries that each fail one check on the rollup."""

    def sign_payment(**changes: Any) -> bytes:
        return sign_as_sender(pay(rollup, **changes)).raw

    def sign_marked(address: bytes) -> bytes:
        return sign_payment(access_list=((address, (fill(1),)),))

    valid = sign_as_sender(pay(rollup))
    high_s = replace(valid, s=CURVE_ORDER - valid.s, v=1 - valid.v)
    from_courier = sign_transaction(pay(rollup, nonce=128), COURIER_KEY)
    return [
        BadEntry("a truncated transaction", reason="MALFORMED", data=valid.raw[:-1]),
        BadEntry("a signature with a high s", reason="MALFORMED", data=high_s.raw),
        BadEntry("too little intrinsic gas", reason="MALFORMED", data=sign_payment(gas=20_999)),
        BadEntry(
            "an initcode of 49,153 bytes",
            reason="MALFORMED",
            data=sign_payment(to=b"", data=bytes(49_153), gas=2_000_000),
        ),
        BadEntry("another chain id", reason="WRONG_CHAIN", data=sign_payment(chain_id=get_chain_id(ONE))),
        BadEntry("no chain id", reason="WRONG_CHAIN", data=sign_payment(type=LEGACY_TYPE, chain_id=None)),
        BadEntry("the courier as the sender", reason="BAD_SIGNATURE", data=from_courier.raw),
        BadEntry("a bundle marker", reason="BAD_BINDING", data=sign_marked(MARKER_ADDRESS)),
        BadEntry("a payer marker", reason="BAD_BINDING", data=sign_marked(PAYER_MARKER_ADDRESS)),
        BadEntry("a forced marker", reason="BAD_BINDING", data=sign_marked(FORCED_ONLY_ADDRESS)),
    ]


def publish(scenario: Scenario, *transactions: Transaction, **options: Any) -> Digest:
    """Add a plain wrapper on the external EVM rollup."""
    return scenario.bundle(make_plain_leg(*transactions), no_verdict=True, **options)


def bind_legs(
    genesis: Genesis, *parts: Leg | Transaction, messages: Mapping[int, Sequence[Message]] = {}, until: int = 1_000
) -> list[Leg]:
    """Return the legs of a wrapper that is valid through the second `until`.

    `messages` has the declared messages by the index of the sending leg. The gas leaves out deliveries to geth.
    """
    extra = compute_extra([(index, part) for index, part in enumerate(parts) if isinstance(part, Leg)])
    transactions = [part for part in parts if isinstance(part, Transaction)]
    marker = MARKER_ADDRESS, (compute_binding(genesis.network_id, EvmTerms(until), transactions, extra),)
    legs = []
    for index, part in enumerate(parts):
        if isinstance(part, Transaction):
            raw = sign_as_sender(replace(part, access_list=(marker,))).raw
            (rollup,) = (definition.id for definition in genesis.rollups if definition.chain_id == part.chain_id)
            steps = TimeWindow(0, 1_000 * until + 999), op("transact", part.gas)
            entries = [raw, *map(encode, messages.get(index, ()))]
            part = leg(rollup, *steps, access=None if genesis.get_rollup(rollup).executors else {}, entries=entries)
        legs.append(part)
    return legs


def add_courier_gas(genesis: Genesis, legs: list[Leg], declared: dict[int, list[Message]]) -> None:
    """Raise the gas of each leg on a geth rollup by what its messages cost (A36)."""
    waiting: list[Message] = []
    for index, bound in enumerate(legs):
        rollup = genesis.get_rollup(bound.rollup)
        sent = declared.get(index, [])
        arriving = [message for message in waiting if message.chain_id == rollup.chain_id]
        waiting = [message for message in waiting if message not in arriving] + sent
        if rollup.vm == GETH_VM:
            gas = bound.gas + sum(map(compute_delivery_gas, arriving)) + PERMIT_GAS * bool(sent)
            legs[index] = _declare_gas(bound, gas)


def _declare_gas(wrapped: Leg, gas: int) -> Leg:
    return replace(wrapped, operations=(op("transact", gas),))


def _add_legs(scenario: Scenario, legs: Sequence[Leg], **options: Any) -> Digest:
    """Add a bundle without filling in access sets."""
    options.setdefault("undeclared", range(GETH + 1))
    return scenario.bundle(*legs, **options)


def wrap(
    scenario: Scenario,
    *parts: Leg | Transaction,
    messages: Mapping[int, Sequence[Message]] = {},
    until: int = 1_000,
    **options: Any,
) -> Digest:
    """Add a wrapper with the legs that `bind_legs` returns. The options are those of `Scenario.bundle`."""
    legs = bind_legs(scenario.state.amended_genesis, *parts, messages=messages, until=until)
    return _add_legs(scenario, legs, **options)


def _refuse(scenario: Scenario, legs: Sequence[Leg], reason: str = "INVALID_WRAPPER@legs[0]") -> None:
    """Add a wrapper, and the NO that the external EVM rollup gives on it."""
    bundle = _add_legs(scenario, legs, expect=f"NO:remote:{reason}")
    scenario.no(bundle, REMOTE, reason)


def _make_partner_genesis() -> Genesis:
    """Return a genesis in which `PARTNER` is an external EVM rollup, so that it needs no execution client."""
    genesis = make_ethereum_genesis()
    partner = _make_external_rollup(PARTNER, "partner", vm="evm", state=dict(genesis.get_rollup(REMOTE).state))
    return replace(genesis, rollups=(*genesis.rollups, partner))


WRAPPERS = Suite(make_ethereum_genesis, executes=REMOTE)


@WRAPPERS.case("a plain wrapper with one payment commits without a verdict", "A47.3")
def _(scenario: Scenario) -> None:
    publish(scenario, pay(REMOTE))


@WRAPPERS.case("a leg must have the format of its rollup, and kind 7 is the only form of embedded legs", "A36.1")
def _(scenario: Scenario) -> None:
    _add_legs(scenario, [put(REMOTE)], expect="UNKNOWN_ROLLUP")
    _add_legs(scenario, [make_plain_leg(pay(REMOTE), rollup=FEED)], expect="UNKNOWN_ROLLUP")
    _add_legs(scenario, [make_plain_leg(pay(ONE), rollup=ONE)], expect="UNKNOWN_ROLLUP")
    wrap(scenario, pay(ONE), pay(TWO), expect="UNKNOWN_ROLLUP")


@WRAPPERS.case("an opaque wrapper commits, and executors skip the entries that fail the checks", "A36f.1")
def _(scenario: Scenario) -> None:
    junk = [entry.data for entry in list_bad_entries(REMOTE)]
    scenario.bundle(make_opaque_leg(REMOTE, 3_000_000, *junk, pay(REMOTE, value=5)), no_verdict=True)
    scenario.bundle(make_opaque_leg(REMOTE, 21_000, b"\2"), no_verdict=True)


@WRAPPERS.case(
    "the leg of a bundle does not run in an opaque wrapper, and its bundle still commits",
    "A36f.1",
    make=_make_partner_genesis,
)
def _(scenario: Scenario) -> None:
    legs = bind_legs(scenario.genesis, pay(REMOTE), pay(PARTNER))
    scenario.bundle(replace(legs[0], conditions=()), no_verdict=True)
    scenario.advance()
    bundle = _add_legs(scenario, legs)
    scenario.yes(bundle, PARTNER)
    scenario.yes(bundle, REMOTE)


@WRAPPERS.case("an opaque wrapper declares the entry gas of all its entries", "A36b.1")
def _(scenario: Scenario) -> None:
    # With the 50,000 gas of the first payment, this is one more than the 8,000,000 that a wrapper may declare.
    publish(scenario, pay(REMOTE), pay(REMOTE, gas=7_950_001), expect="OVERSIZE")
    # An entry needs 4 gas per byte but at least 21,000, so 5,251 bytes is the shortest length that needs more.
    entries = [b"\2", bytes(5_251)]
    entry_gas = 21_000 + 4 * 5_251
    scenario.bundle(make_opaque_leg(REMOTE, entry_gas - 1, *entries), no_verdict=True, expect="MALFORMED")
    scenario.bundle(make_opaque_leg(REMOTE, entry_gas, *entries), no_verdict=True)


@WRAPPERS.case("a transaction is skipped if junk and earlier transactions leave too little declared gas", "A36f.2")
def _(scenario: Scenario) -> None:
    # Each of the four entries takes 21,000 gas, and each of the first two needs 29,000 more for its limit of 50,000.
    # That makes 142,000, so one gas less skips the second entry, and the third runs in its place.
    for nonce, declared_gas in enumerate((141_999, 142_000)):
        entries = pay(REMOTE, nonce=9), pay(REMOTE, nonce), pay(REMOTE, nonce, gas=21_000), b"\2"
        scenario.bundle(make_opaque_leg(REMOTE, declared_gas, *entries), no_verdict=True)


@WRAPPERS.case("the form of a plain wrapper", "A36b.1")
def _(scenario: Scenario) -> None:
    plain = make_plain_leg(pay(REMOTE))
    # The leg must have the payer as its signer and no access set, and must declare at least 21,000 gas.
    scenario.bundle(replace(plain, signer=BOB), no_verdict=True, expect="MALFORMED")
    scenario.bundle(replace(plain, access=()), no_verdict=True, expect="MALFORMED")
    scenario.bundle(_declare_gas(plain, 20_999), no_verdict=True, expect="MALFORMED")
    # The bundle must have no other leg and no dependency, and must set no_verdict.
    scenario.bundle(plain, DECLARED_PUT, no_verdict=True, expect="MALFORMED")
    scenario.bundle(plain, no_verdict=True, deps=[fill(1)], expect="MALFORMED")
    scenario.bundle(plain, expect="MALFORMED")


@WRAPPERS.case("the form and the binding of a wrapper that needs verdicts", "A36b.1")
def _(scenario: Scenario) -> None:
    remote, embedded, built_in = bind_legs(scenario.genesis, pay(REMOTE), pay(ONE), DECLARED_PUT)
    for legs in (
        [replace(remote, signer=BOB), embedded, built_in],
        [replace(remote, access=()), embedded, built_in],
        # A window must end with the last millisecond of a second.
        [replace(remote, conditions=(TimeWindow(0, 1_000_000),)), embedded, built_in],
        [remote, replace(embedded, access=None), built_in],
        # The declared gas must equal the transaction's limit of 50,000.
        [remote, _declare_gas(embedded, 50_001), built_in],
    ):
        _add_legs(scenario, legs, expect="MALFORMED")
    for legs in (
        [remote, embedded],
        [embedded, remote, built_in],
        [built_in, remote, embedded],
        [remote, embedded, built_in, built_in],
        [remote, embedded, replace(built_in, signer=BOB)],
    ):
        _add_legs(scenario, legs, expect="BAD_BINDING")
    wrap(scenario, pay(REMOTE), pay(REMOTE, nonce=2), pay(ONE), expect="BAD_BINDING")
    _add_legs(scenario, [remote, embedded, built_in], no_verdict=True, expect="MALFORMED")
    wrap(scenario, pay(ONE), put(ALPHA, value=ref(0, "value")), expect="BAD_REFERENCE")


@WRAPPERS.case("declared messages are distinct, few, takeable, and paid for on a geth rollup", "A36b.1", has_geth=True)
def _(scenario: Scenario) -> None:
    genesis = scenario.genesis
    to_geth = make_message(GETH, payload=bytes(33))
    too_many = [make_message(REMOTE, topic) for topic in range(17)]
    wrap(scenario, pay(GETH), pay(REMOTE), messages={0: too_many}, expect="MALFORMED")

    # No later leg could take these messages.
    _refuse(scenario, bind_legs(genesis, pay(REMOTE), pay(GETH), messages={1: [to_geth]}))
    _refuse(scenario, bind_legs(genesis, pay(REMOTE), pay(GETH), messages={0: [make_message(ONE)]}))

    remote_sender, unpaid_receiver = bind_legs(genesis, pay(REMOTE), pay(GETH), messages={0: [to_geth]})
    _refuse(scenario, [remote_sender, unpaid_receiver])
    same_key = [make_message(REMOTE), make_message(REMOTE, payload=b"y")]
    _refuse(scenario, bind_legs(genesis, pay(REMOTE), pay(REMOTE, nonce=1), messages={0: same_key}))
    # With gas for the courier, the wrapper is valid and fails only when it runs.
    # The leg needs 50,000 for its transaction, 70,000 for the delivery and 25,000 for each of two words of payload.
    _refuse(scenario, [remote_sender, _declare_gas(unpaid_receiver, 170_000)], "MESSAGE_MISMATCH@legs[0]")

    unpaid_sender, remote_receiver = bind_legs(genesis, pay(GETH), pay(REMOTE), messages={0: too_many[:16]})
    _refuse(scenario, [unpaid_sender, remote_receiver])
    # A leg that sends from geth needs 50,000 gas for its transaction and 50,000 for the permit.
    _refuse(scenario, [_declare_gas(unpaid_sender, 100_000), remote_receiver], "UNTAKEN_MESSAGE@legs[0]")


@WRAPPERS.case("every node checks the form of an opaque wrapper with a leg on geth", "A36b.1", has_geth=True)
@WRAPPERS.case(
    "every node checks the form of an opaque wrapper that needs verdicts", "A36b.1", make=_make_partner_genesis
)
def _(scenario: Scenario) -> None:
    remote, partner = bind_legs(scenario.genesis, pay(REMOTE), pay(PARTNER))
    for malformed in (
        replace(partner, signer=BOB),
        replace(partner, access=()),
        replace(partner, conditions=()),
        # At 4 gas per byte, the leg's 50,000 gas covers an entry of 12,500 bytes.
        replace(partner, entries=(bytes(12_501),)),
    ):
        _add_legs(scenario, [remote, malformed], expect="MALFORMED")
    _refuse(scenario, [remote, replace(partner, entries=(bytes(12_500),))])


@WRAPPERS.case("an invalid wrapper with a leg on geth gets NO", "A36g.1", has_geth=True)
@WRAPPERS.case(
    "an invalid wrapper gets NO, and the bundle whose leg it has still commits", "A36g.1", make=_make_partner_genesis
)
def _(scenario: Scenario) -> None:
    remote, partner = bind_legs(scenario.genesis, pay(REMOTE), pay(PARTNER))
    _refuse(scenario, [remote])
    _refuse(scenario, [partner, remote])
    _refuse(scenario, [remote, replace(partner, entries=(*partner.entries, b"junk"))])
    _refuse(scenario, [DECLARED_PUT, remote, partner], "INVALID_WRAPPER@legs[1]")
    _refuse(scenario, bind_legs(scenario.genesis, pay(REMOTE, max_fee=1, priority_fee=1)))
    bundle = _add_legs(scenario, [remote, partner])
    scenario.yes(bundle, PARTNER)
    scenario.yes(bundle, REMOTE)


@WRAPPERS.case("a timeout suspends a geth rollup that has owed its verdict for long", "A13.1", has_geth=True)
def _(scenario: Scenario) -> None:
    wrapper = wrap(scenario, pay(GETH), expect="TIMEOUT:geth")
    scenario.advance_to_timeout(wrapper)
    scenario.advance()
    wrap(scenario, pay(GETH), expect="SUSPENDED:geth")


@WRAPPERS.case(
    "declared gas is paid for and limited, even if the wrapper aborts",
    "A36c.1 A36c.2 A36c.3",
    make=_make_partner_genesis,
)
def _(scenario: Scenario) -> None:
    wrap(scenario, pay(REMOTE, gas=7_000_000), deps=[fill(1)], expect="DEP:*")
    # The budget started at 2^23 gas, of which an eighth is reserved: 2^23 - 2^20 - 7,000,000 remains.
    remaining_gas = 340_032
    publish(scenario, pay(REMOTE, gas=remaining_gas + 1), expect="GAS_FULL")
    publish(scenario, pay(REMOTE, gas=remaining_gas))
    publish(scenario, pay(REMOTE, nonce=1), expect="GAS_FULL")
    wrap(scenario, pay(PARTNER), pay(REMOTE, nonce=1), expect="GAS_FULL")
    scenario.advance()
    publish(scenario, pay(REMOTE, nonce=1))


@WRAPPERS.case("the fee of a plain wrapper follows its entries and not their gas limits", "A36c.1")
def _(scenario: Scenario) -> None:
    publish(scenario, pay(REMOTE, gas=3_000_000))
    publish(scenario, pay(REMOTE, nonce=1), pay(REMOTE, nonce=2, gas=3_000_000, data=bytes(6_000)))


@WRAPPERS.case("a plain wrapper waits for its ancestors, needs no verdict and ignores a suspension", "A36d.1 A47.3")
def _(scenario: Scenario) -> None:
    ancestor = wrap(scenario, pay(REMOTE), expect="TIMEOUT:remote", at=60)
    plain = publish(scenario, pay(REMOTE, value=1), at=60)
    scenario.yes(plain, REMOTE, expect="STALE")
    scenario.advance(3, restart=True)
    scenario.advance_to_timeout(ancestor)
    scenario.advance()
    wrap(scenario, pay(REMOTE, nonce=1), expect="SUSPENDED:remote")
    publish(scenario, pay(REMOTE, nonce=1), at=61)


@WRAPPERS.case("each valid plain transaction is a block, and the others are skipped", "A47.3")
def _(scenario: Scenario) -> None:
    chain_id = get_chain_id(REMOTE)
    publish(
        scenario,
        pay(REMOTE, nonce=1),  # Its nonce is too high.
        pay(REMOTE, value=10**18),  # Alice cannot afford it.
        pay(REMOTE, nonce=1, sender="carol"),  # Carol has code.
        pay(REMOTE),
        pay(REMOTE),  # Its nonce is used.
        _revert(REMOTE, nonce=1),
        send_message(REMOTE, make_message(ONE), nonce=2),
        make_delegation(authorize(chain_id=chain_id), chain_id=chain_id, nonce=3),
    )


@WRAPPERS.case(
    "a committed wrapper is one block, and its transactions cannot commit again",
    "A47.1 A47.2",
    make=_make_partner_genesis,
)
def _(scenario: Scenario) -> None:
    legs = bind_legs(scenario.genesis, pay(REMOTE), pay(PARTNER), pay(REMOTE, nonce=1))
    original = _add_legs(scenario, legs)
    replay = _add_legs(scenario, legs, expect="NO:remote:NONCE@legs[0]")
    scenario.advance(restart=True)
    scenario.yes(original, PARTNER)
    scenario.yes(original, REMOTE)
    scenario.no(replay, REMOTE, "NONCE@legs[0]")


@WRAPPERS.case("the failures of a leg on an external EVM rollup", "A47.1", make=_make_partner_genesis)
def _(scenario: Scenario) -> None:
    transactions_by_code = {
        "NOT_EOA": pay(REMOTE, nonce=5, sender="carol"),
        "NONCE": pay(REMOTE, nonce=5, value=10**18),
        "INSUFFICIENT": pay(REMOTE, value=10**18),
        "REVERT": _revert(REMOTE),
        "HALT": replace(_revert(REMOTE), gas=30_000),
    }
    for code, transaction in transactions_by_code.items():
        _refuse(scenario, bind_legs(scenario.genesis, pay(PARTNER), transaction), f"{code}@legs[1]")
    scenario.advance(2)
    expired = bind_legs(scenario.genesis, pay(REMOTE), until=2)
    _refuse(scenario, expired, "OUTSIDE_TIMES@legs[0].conditions[0]")


@WRAPPERS.case("a message makes a round trip in one round of verdicts", "A36e.1 A36e.2 A48.1")
def _(scenario: Scenario) -> None:
    request = make_message(REMOTE)
    reply = make_message(ONE)
    bundle = wrap(
        scenario,
        send_message(ONE, request),
        take_message(ONE, request),
        send_message(REMOTE, reply, nonce=1),
        take_message(REMOTE, reply, nonce=1),
        messages={0: [request], 2: [reply]},
    )
    scenario.yes(bundle, REMOTE)


@WRAPPERS.case("a message that is forged, changed, omitted or left untaken aborts", "A36e.1 A36e.2")
def _(scenario: Scenario) -> None:
    outgoing = make_message(ONE)
    send = send_message(REMOTE, outgoing)

    def refuse_mismatch(sender: Transaction, declared: list[Message]) -> None:
        legs = bind_legs(scenario.genesis, sender, take_message(REMOTE, outgoing), messages={0: declared})
        _refuse(scenario, legs, "MESSAGE_MISMATCH@legs[0]")

    refuse_mismatch(pay(REMOTE), declared=[outgoing])
    refuse_mismatch(send, declared=[outgoing._replace(payload=b"y")])
    refuse_mismatch(send, declared=[])
    send_with_false_source = replace(send_message(TWO, outgoing), chain_id=get_chain_id(REMOTE))
    refuse_mismatch(send_with_false_source, declared=[outgoing])

    incoming = make_message(REMOTE)
    untaken = bind_legs(scenario.genesis, send_message(ONE, incoming), pay(REMOTE), messages={0: [incoming]})
    _refuse(scenario, untaken, "UNTAKEN_MESSAGE@legs[0]")
    take_with_false_source = take_message(TWO, outgoing)
    bundle = wrap(
        scenario, send, take_with_false_source, messages={0: [outgoing]}, expect="NO:one:UNTAKEN_MESSAGE@legs[0]"
    )
    scenario.yes(bundle, REMOTE)


@WRAPPERS.case("a mixed bundle on embedded rollups commits before the next item, and can make calls", "A48.1 A48.3")
def _(scenario: Scenario) -> None:
    call = pay(ONE, to=CALLS_ADDRESS, data=encode_crossing(get_chain_id(TWO), fill(1)), gas=90_000, value=0)
    wrap(scenario, call, put(ALPHA), leg(FEED, entries=[b"data"]), at=1)


@WRAPPERS.case("any failing leg of a mixed bundle undoes all, and uses no nonce", "A48.1 A48.4")
def _(scenario: Scenario) -> None:
    wrap(scenario, pay(ONE), fail(ALPHA), expect="NO:alpha:*")
    wrap(scenario, pay(ONE), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")
    fails_on_remote = wrap(scenario, pay(ONE), _revert(REMOTE), DECLARED_PUT, expect="NO:remote:*")
    scenario.no(fails_on_remote, REMOTE, "REVERT@legs[1]")
    fails_on_one = wrap(scenario, _revert(ONE), pay(REMOTE), DECLARED_PUT, expect="NO:one:REVERT@legs[0]")
    scenario.yes(fails_on_one, REMOTE)
    burn = leg(DELTA, op("burn", "usd", 5_000))
    mint = leg(ALPHA, op("mint", "usd", ALICE, 5_000), access={balance(ALICE): WRITE})
    overdraft = wrap(scenario, pay(ONE), burn, mint, expect="RESERVE:delta")
    scenario.yes(overdraft, is_false=True)
    with_same_nonces = wrap(scenario, pay(ONE), pay(REMOTE), DECLARED_PUT)
    scenario.yes(with_same_nonces, REMOTE)


@WRAPPERS.case("an Ethereum rollup takes no early verdict, but another rollup of a mixed bundle does", "A9f.2 A48.1")
def _(scenario: Scenario) -> None:
    scenario.early(make_early(wrap(scenario, pay(REMOTE), DECLARED_PUT, expect="PENDING"), 0, REMOTE), expect="STALE")
    scenario.early(make_early(wrap(scenario, pay(ONE), put(DELTA), at=1), 0))


@WRAPPERS.case("the EVM legs of a mixed bundle see the state and the time of its decision", "A48.1 A48.3")
def _(scenario: Scenario) -> None:
    overtaken = wrap(scenario, pay(ONE), pay(REMOTE), expect="NO:one:NONCE@legs[0]")
    late = wrap(scenario, pay(TWO), pay(REMOTE), until=2, expect="NO:two:OUTSIDE_TIMES@legs[0].conditions[0]")
    scenario.add(encode_plain(pay(ONE)), "a plain transaction with the same nonce")
    scenario.advance(2, restart=True)
    scenario.yes(overtaken, REMOTE)
    scenario.yes(late, REMOTE)


@WRAPPERS.case("a mixed bundle times out like any other, and a timeout can release one", "A48.1 A48.3 A8f.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(put(DELTA), expect="TIMEOUT:delta", at=30)
    wrap(scenario, pay(TWO), put(ALPHA, "kv/b"), deps=[dep], expect="DEP:*", at=30)
    wrap(scenario, pay(ONE), pay(REMOTE), DECLARED_PUT, expect="TIMEOUT:remote", at=30)
    wrap(scenario, pay(ONE), put(ALPHA), at=30)
    scenario.advance_to_timeout(dep)


@WRAPPERS.case("mixed bundles use ticks once they take a quarter of the gas", "A25.1 A25.2", evm_gas_burst=896_000)
def _(scenario: Scenario) -> None:
    # Each bundle has 14 units of work, which count as 112,000 gas.
    first = wrap(scenario, pay(ONE), pay(REMOTE), expect="TIMEOUT:remote", at=36)
    scenario.advance(6)
    wrap(scenario, pay(ONE, 1), pay(REMOTE, 1), expect="TIMEOUT:remote", at=36)
    scenario.advance_to_timeout(first)


@WRAPPERS.case("a mixed bundle aborts if an EVM rollup has no room", "A48.2 A48.4", is_full=True)
def _(scenario: Scenario) -> None:
    wrap(scenario, pay(ONE), put(ALPHA), expect="STATE_FULL")


@WRAPPERS.case("the gas of waiting mixed bundles is limited", "A48", evm_gas_burst=112_000)
def _(scenario: Scenario) -> None:
    # The first bundle has 14 units of work: one as a bundle, one for its conditions and operations, and 12 for its
    # 100,000 gas. Each unit counts as 8,000 gas, so they reach the burst exactly.
    wrap(scenario, pay(ONE), pay(REMOTE), expect="PENDING")
    scenario.advance()
    wrap(scenario, pay(ONE), put(ALPHA), expect="PENDING_FULL")
    wrap(scenario, pay(TWO), put(ALPHA))


@WRAPPERS.case("a wrapper can be forced unless it is mixed or declares too much gas", "A36b", has_l1=True)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        publish(scenario, pay(REMOTE))
        # A forced item may declare 500,000 gas.
        publish(scenario, pay(REMOTE, nonce=1, gas=500_001), expect="OVERSIZE")
        wrap(scenario, pay(ONE), put(ALPHA), expect="UNKNOWN_ROLLUP")


@WRAPPERS.case("the NO of an EVM leg precedes STATE_FULL", "A48.2 A41.1", is_full=True)
def _(scenario: Scenario) -> None:
    wrap(scenario, pay(ONE), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")


@WRAPPERS.case("a leg gets an advance that the vault covers, and an abort undoes it", "A57.1 A57.2", has_vault=True)
def _(scenario: Scenario) -> None:
    for advance in (RELEASE_COST - 1, RELEASE_COST + 1):
        wrap(scenario, release(ONE, advance), put(ALPHA), expect="NO:one:INSUFFICIENT@legs[0]")
    wrap(scenario, release(ONE, RELEASE_COST), _revert(TWO), put(ALPHA), expect="NO:two:REVERT@legs[1]")
    publish(scenario, release(REMOTE, RELEASE_COST))
    bundle = wrap(scenario, release(ONE, RELEASE_COST), release(REMOTE, RELEASE_COST))
    scenario.yes(bundle, REMOTE)


@WRAPPERS.case("a vault without code grants no advance", "A57.1")
def _(scenario: Scenario) -> None:
    donation = pay(ONE, to=VAULT_ADDRESS, value=RELEASE_COST)
    wrap(scenario, donation, release(ONE, RELEASE_COST), put(ALPHA), expect="NO:one:INSUFFICIENT@legs[1]")

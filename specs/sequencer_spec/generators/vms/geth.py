"""Vectors for the contents of a geth rollup's block, and for the verdicts on its bundles (A38e)."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.ethereum import MIN_BASE_FEE, Transaction
from sequencer_spec.evm_mailbox import MAILBOX_ADDRESS, Log
from sequencer_spec.execution.evm.geth_contents import OpenBlock, Sender, Simulated, admit_wrapper, judge_bundle
from sequencer_spec.execution.evm.vault import VAULT_ADDRESS
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.execution import wrappers
from sequencer_spec.generators.execution.wrappers import (
    GETH,
    RELEASE_COST,
    REMOTE,
    get_chain_id,
    make_message,
    pay,
    release,
    send_message,
    take_message,
)
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle, Leg
from sequencer_spec.wrappers import COURIER, get_valid_until, list_transactions

_ROLLUPS = tuple(
    replace(rollup, state=())
    for rollup in wrappers.make_ethereum_genesis(has_geth=True).rollups
    if rollup.id in (REMOTE, GETH)
)
_GENESIS = replace(samples.GENESIS, validators=samples.list_validators(1), rollups=_ROLLUPS)
# The cases pretend that these contracts revert with their calldata, halt, and log like the mailbox.
_REVERT = b"\1" * 20
_HALT = b"\2" * 20
_IMPOSTOR = b"\3" * 20

_FUNDS = 10**18
_ACCEPTED = ""
"""The code of a wrapper that gets no NO."""
_REMOTE_LEG = pay(REMOTE, sender="bob")
_INCOMING = make_message(GETH, payload=bytes(33))
_OUTGOING = make_message(REMOTE)
_TAKE_INCOMING = take_message(REMOTE, _INCOMING)


def _run(given: Json) -> Json:
    """Admit each wrapper to the block, and judge those that need a verdict."""
    genesis = samples.read_genesis(given)
    senders = {
        from_hex(address): Sender(nonce, int(wei), has_code)
        for address, (nonce, wei, has_code) in given["senders"].items()
    }
    block = OpenBlock(genesis.get_rollup(given["rollup"]), given["timestamp"], given["base_fee"], senders)
    results = {from_hex(digest): _read_result(result) for digest, result in given["results"].items()}
    reasons = []
    freezes = False
    for encoded in given["wrappers"]:
        bundle = decode(from_hex(encoded), Bundle)
        reason = judge_entries(bundle, genesis)
        if not reason:
            legs = list_transactions(bundle, genesis)
            valid_until = get_valid_until(bundle)
            reason = admit_wrapper(block, legs, valid_until)
            if valid_until and not reason:
                reason = judge_bundle(block.rollup, legs, results)
                freezes |= bool(reason)
        reasons.append(reason)
    transactions = [to_hex(transaction.hash) for transaction in block.transactions]
    return {"reasons": reasons, "transactions": transactions, "freezes": freezes}


def _read_result(result: Json) -> Simulated:
    output = None if result["output"] is None else from_hex(result["output"])
    logs = [
        Log(from_hex(address), tuple(map(from_hex, topics)), from_hex(data)) for address, topics, data in result["logs"]
    ]
    return Simulated(result["is_success"], output, logs)


def _simulate(transaction: Transaction) -> Json:
    """Return what geth would report for a transaction, given the contracts that the cases pretend to have."""
    to = transaction.to
    data = transaction.data
    logs = []
    if to in (MAILBOX_ADDRESS, _IMPOSTOR):
        topics = [to_hex(data[:32]), to_hex(data[32:64])]
        logs.append([to_hex(to), topics, to_hex(data[64:])])
    return {"is_success": to not in (_REVERT, _HALT), "output": to_hex(data) if to == _REVERT else None, "logs": logs}


def _make_case(
    name: str, *, wrapped: Sequence[Sequence[Leg]], codes: list[str], rules: str = "A38", vault: Sender | None = None
) -> Case:
    """Return a case with one wrapper for each list of legs, and check that the wrappers get these codes."""
    bundles = [samples.make_bundle(*legs) for legs in wrapped]
    legs = [leg for wrapper in bundles for leg in list_transactions(wrapper, _GENESIS) if leg.rollup == GETH]
    senders = {
        samples.make_transaction("alice").sender: Sender(nonce=0, balance=_FUNDS, has_code=False),
        samples.make_transaction("carol").sender: Sender(nonce=0, balance=_FUNDS, has_code=True),
        COURIER: Sender(nonce=128, balance=_FUNDS, has_code=False),
    }
    if vault is not None:
        senders[VAULT_ADDRESS] = vault
        senders[samples.make_transaction("bob").sender] = Sender(nonce=0, balance=0, has_code=False)
    given = {
        "genesis": samples.to_wire(_GENESIS),
        "rollup": GETH,
        "timestamp": 1_000,
        "base_fee": MIN_BASE_FEE,
        "senders": {
            to_hex(address): [sender.nonce, str(sender.balance), sender.has_code] for address, sender in senders.items()
        },
        "wrappers": [samples.to_wire(bundle) for bundle in bundles],
        "results": {to_hex(leg.transaction.hash): _simulate(leg.transaction) for leg in legs},
    }
    assert [reason.partition("@")[0] for reason in _run(given)["reasons"]] == codes, name
    return Case(name, rules, given, is_negative=any(codes))


def _bind(*transactions: Transaction, **options: Any) -> list[Leg]:
    """Return the legs of a wrapper that declares the gas of the courier. The options are those of `bind_legs`."""
    legs = wrappers.bind_legs(_GENESIS, *transactions, **options)
    wrappers.add_courier_gas(_GENESIS, legs, options.get("messages", {}))
    return legs


def _list_invalid_transaction_cases() -> Iterator[Case]:
    """Put transactions that the block cannot take into plain wrappers and into bundles."""
    spends_half = pay(GETH, value=_FUNDS // 2)
    from_contract = pay(GETH, nonce=9, sender="carol", max_fee=1)
    underpriced = pay(GETH, nonce=9, max_fee=1)
    wrong_nonce = pay(GETH, nonce=9)
    overdraft = pay(GETH, nonce=1, value=_FUNDS // 2)
    plain = wrappers.make_plain_leg(
        spends_half, from_contract, underpriced, wrong_nonce, overdraft, pay(GETH, nonce=1), rollup=GETH
    )
    yield _make_case("A plain wrapper skips its invalid transactions", wrapped=[[plain]], codes=[_ACCEPTED])

    junk = [entry.data for entry in wrappers.list_bad_entries(GETH)]
    delegation = samples.make_delegation(samples.authorize(), chain_id=get_chain_id(GETH))
    # This is exactly the intrinsic gas, but the calldata floor is 21,500.
    below_floor = pay(GETH, data=b"\0\1" * 10, gas=21_200)
    with_junk = wrappers.make_opaque_leg(GETH, 3_000_000, *junk, delegation, below_floor, pay(GETH))
    yield _make_case(
        "A plain wrapper skips malformed entries, type 4 and a gas limit below the floor",
        wrapped=[[with_junk]],
        codes=[_ACCEPTED],
    )

    # The two payments have 50,000 gas each.
    short_of_gas = wrappers.make_opaque_leg(GETH, 99_999, pay(GETH), pay(GETH, nonce=1))
    yield _make_case(
        "A plain wrapper skips a transaction beyond its declared gas", wrapped=[[short_of_gas]], codes=[_ACCEPTED]
    )
    yield _make_case(
        "A bundle with an invalid transaction adds none",
        rules="A38e.1",
        wrapped=[
            _bind(spends_half, from_contract),
            _bind(_REMOTE_LEG, underpriced),
            _bind(_REMOTE_LEG, wrong_nonce),
            _bind(spends_half, overdraft),
            _bind(_REMOTE_LEG, pay(GETH)),
            _bind(_REMOTE_LEG, pay(GETH, nonce=1)),
        ],
        codes=["NOT_EOA", "UNDERPRICED", "NONCE", "INSUFFICIENT", _ACCEPTED, _ACCEPTED],
    )


def _list_bundle_cases() -> Iterator[Case]:
    """Show the binding, the expiry and the messages of a bundle."""
    legs = _bind(pay(GETH), _REMOTE_LEG)
    yield _make_case(
        "The leg of a bundle does not run alone", wrapped=[legs[:1], legs], codes=["INVALID_WRAPPER", _ACCEPTED]
    )
    yield _make_case(
        "A bundle is valid until its last second",
        wrapped=[_bind(_REMOTE_LEG, pay(GETH), until=999), _bind(_REMOTE_LEG, pay(GETH), until=1_000)],
        codes=["OUTSIDE_TIMES", _ACCEPTED],
    )
    exchange = _bind(
        _REMOTE_LEG,
        _TAKE_INCOMING,
        send_message(GETH, _OUTGOING, nonce=1),
        pay(GETH, nonce=2),
        replace(_REMOTE_LEG, nonce=1),
        messages={0: [_INCOMING], 2: [_OUTGOING]},
    )
    yield _make_case("The courier delivers and permits the declared messages", wrapped=[exchange], codes=[_ACCEPTED])


def _list_advance_cases() -> Iterator[Case]:
    """Let Bob, who has no ether, ask the vault for an advance."""

    def request(advance: int) -> list[Leg]:
        return _bind(_REMOTE_LEG, release(GETH, advance), _TAKE_INCOMING, messages={0: [_INCOMING]})

    vault = Sender(nonce=1, balance=RELEASE_COST, has_code=True)
    plain = wrappers.make_plain_leg(release(GETH, RELEASE_COST), rollup=GETH)
    yield _make_case(
        "The courier pays an advance that the vault covers, but not in a plain wrapper",
        rules="A57.1 A57.3",
        vault=vault,
        wrapped=[[plain], request(RELEASE_COST - 1), request(RELEASE_COST + 1), request(RELEASE_COST)],
        codes=[_ACCEPTED, "INSUFFICIENT", "INSUFFICIENT", _ACCEPTED],
    )
    yield _make_case(
        "The courier pays no advance without a delivery since the previous leg",
        rules="A57.1 A57.3",
        vault=vault,
        wrapped=[
            _bind(_REMOTE_LEG, release(GETH, RELEASE_COST)),
            _bind(_REMOTE_LEG, _TAKE_INCOMING, release(GETH, RELEASE_COST), messages={0: [_INCOMING]}),
        ],
        codes=["INSUFFICIENT", "INSUFFICIENT"],
    )
    yield _make_case(
        "A vault without code grants no advance",
        rules="A57.1 A57.3",
        vault=Sender(nonce=0, balance=RELEASE_COST, has_code=False),
        wrapped=[request(RELEASE_COST)],
        codes=["INSUFFICIENT"],
    )


def _list_failure_cases() -> Iterator[Case]:
    """Let an admitted leg fail in each way that geth can report."""

    def refuse(behaviour: str, transaction: Transaction, code: str) -> Case:
        legs = _bind(_REMOTE_LEG, transaction, messages={0: [_INCOMING]})
        return _make_case(f"A leg that {behaviour} gives {code}", wrapped=[legs], codes=[code])

    yield refuse("reverts", pay(GETH, to=_REVERT), code="REVERT")
    yield refuse("halts", pay(GETH, to=_HALT), code="HALT")
    yield refuse(
        "lacks a permit", pay(GETH, to=_REVERT, data=b"!Mailbox: undeclared message!"), code="MESSAGE_MISMATCH"
    )
    yield refuse("sends an undeclared message", send_message(GETH, _OUTGOING), code="MESSAGE_MISMATCH")
    yield refuse("only imitates the taking of a message", replace(_TAKE_INCOMING, to=_IMPOSTOR), code="UNTAKEN_MESSAGE")


def _list_cases() -> Iterator[Case]:
    yield _make_case("A block without wrappers has no transactions", wrapped=[], codes=[])
    payment = wrappers.make_plain_leg(pay(GETH), rollup=GETH)
    yield _make_case("A plain wrapper adds its one payment", wrapped=[[payment]], codes=[_ACCEPTED])
    yield from _list_invalid_transaction_cases()
    yield from _list_bundle_cases()
    yield from _list_advance_cases()
    yield from _list_failure_cases()


HANDLERS = [
    Handler(
        "geth_block",
        """Admit wrappers to the open block of a geth rollup, and judge them by what geth reports (A38e).
        Input: {genesis, rollup (its id), timestamp, base_fee, senders (by address: [nonce, decimal balance, has code]
        at the parent), wrappers (encoded bundles without signatures, whose entries are unchecked), results (by
        transaction hash: {is_success, output (null unless it reverted), logs: [[address, topics, data]]})}.
        The courier's transactions succeed.
        Output: {reasons (for each wrapper, that of its NO or ""), transactions (the hashes of all admitted ones),
        freezes (whether the audit would fail if every admitted bundle had committed)}.""",
        _run,
        _list_cases,
    )
]

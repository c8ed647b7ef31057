"""Vectors for the contents of a geth rollup's block, and for the verdicts on its bundles (A38)."""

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
from sequencer_spec.generators.execution.wrappers import GETH, REMOTE, make_message, pay, send_message, take_message
from sequencer_spec.item_checks import judge_entries
from sequencer_spec.types.bundle import Bundle, Leg
from sequencer_spec.wrappers import COURIER, get_valid_until, list_transactions

_ROLLUPS = tuple(replace(rollup, state=()) for rollup in wrappers.make_ethereum_genesis().rollups[-2:])
_GENESIS = replace(samples.GENESIS, validators=samples.list_validators(1), rollups=_ROLLUPS)
# The cases pretend that these contracts revert with their calldata, halt, and log like the mailbox.
_REVERT = b"\1" * 20
_HALT = b"\2" * 20
_IMPOSTOR = b"\3" * 20


def _run(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    senders = {
        from_hex(key): Sender(nonce, int(wei), has_code) for key, (nonce, wei, has_code) in given["senders"].items()
    }
    block = OpenBlock(genesis.get_rollup(given["rollup"]), given["timestamp"], given["base_fee"], senders)
    results = {
        from_hex(key): Simulated(
            result["is_success"],
            result["output"] and from_hex(result["output"]),
            [
                Log(from_hex(address), tuple(map(from_hex, topics)), from_hex(data))
                for address, topics, data in result["logs"]
            ],
        )
        for key, result in given["results"].items()
    }
    reasons = []
    judged = []
    for bundle in (decode(from_hex(encoded), Bundle) for encoded in given["wrappers"]):
        if reason := judge_entries(bundle, genesis):
            reasons.append(reason)
            continue
        legs = list_transactions(bundle, genesis)
        valid_until = get_valid_until(bundle)
        reasons.append(admit_wrapper(block, legs, valid_until))
        if valid_until and not reasons[-1]:
            reasons[-1] = judge_bundle(block.rollup, legs, results)
            judged.append(reasons[-1])
    transactions = [to_hex(transaction.hash) for transaction in block.transactions]
    return {"reasons": reasons, "transactions": transactions, "freezes": any(judged)}


def _simulate(transaction: Transaction) -> Json:
    to = transaction.to
    data = transaction.data
    log = [to_hex(to), [to_hex(data[:32]), to_hex(data[32:64])], to_hex(data[64:])]
    logs = [log] if to in (MAILBOX_ADDRESS, _IMPOSTOR) else []
    return {"is_success": to not in (_REVERT, _HALT), "output": to_hex(data) if to == _REVERT else None, "logs": logs}


def _make_case(name: str, codes: str, *wrapped: Sequence[Leg], vault: Sender | None = None) -> Case:
    """`codes` has the code of each wrapper's NO, or a hyphen."""
    bundles = [samples.make_bundle(*legs) for legs in wrapped]
    legs = [leg for wrapper in bundles for leg in list_transactions(wrapper, _GENESIS) if leg.rollup == GETH]
    alice, carol = (to_hex(samples.make_transaction(user).sender) for user in ("alice", "carol"))
    funds = str(10**18)
    given: Json = {
        "genesis": samples.to_wire(_GENESIS),
        "rollup": GETH,
        "timestamp": 1_000,
        "base_fee": MIN_BASE_FEE,
        "senders": {alice: [0, funds, False], carol: [0, funds, True], to_hex(COURIER): [128, funds, False]},
        "wrappers": [*map(samples.to_wire, bundles)],
        "results": {to_hex(leg.transaction.hash): _simulate(leg.transaction) for leg in legs},
    }
    rules = "A38.7" if "NONCE" in codes else "A38"
    if vault is not None:
        rules = "A57.1 A57.3"
        given["senders"][to_hex(VAULT_ADDRESS)] = [vault.nonce, str(vault.balance), vault.has_code]
        given["senders"][to_hex(samples.make_transaction("bob").sender)] = [0, "0", False]
    assert [reason.partition("@")[0] or "-" for reason in _run(given)["reasons"]] == codes.split(), name
    return Case(name, rules, given, bool(codes.strip("- ")))


def _list_cases() -> Iterator[Case]:
    def wrap(*legs: Transaction, **options: Any) -> list[Leg]:
        bound = wrappers.bind_legs(_GENESIS, *legs, **options)
        wrappers.add_courier_gas(_GENESIS, bound, options.get("messages", {}))
        return bound

    other = pay(REMOTE, sender="bob")
    half = 5 * 10**17
    invalid = pay(GETH, 9, sender="carol", max_fee=1), pay(GETH, 9, max_fee=1), pay(GETH, 9), pay(GETH, 1, value=half)
    plain = wrappers.make_plain_leg(pay(GETH, value=half), *invalid, pay(GETH, 1), rollup=GETH)
    yield _make_case("A plain wrapper skips its invalid transactions", "-", [plain])
    junk = [entry for _, _, entry in wrappers.list_bad_entries(GETH)]
    delegation = samples.make_delegation(samples.authorize(), chain_id=900 + GETH)
    below_floor = pay(GETH, data=b"\0\1" * 10, gas=21_200)
    opaque = wrappers.make_opaque_leg(GETH, 3_000_000, *junk, delegation, below_floor, pay(GETH))
    yield _make_case("A plain wrapper skips malformed entries, type 4 and a gas limit below the floor", "-", [opaque])
    opaque = wrappers.make_opaque_leg(GETH, 99_999, pay(GETH), pay(GETH, 1))
    yield _make_case("A plain wrapper skips a transaction beyond its declared gas", "-", [opaque])
    yield _make_case(
        "A bundle with an invalid transaction adds none",
        "NOT_EOA UNDERPRICED NONCE INSUFFICIENT - -",
        wrap(pay(GETH, value=half), invalid[0]),
        wrap(other, invalid[1]),
        wrap(other, invalid[2]),
        wrap(pay(GETH, value=half), invalid[3]),
        *(wrap(other, pay(GETH, nonce)) for nonce in (0, 1)),
    )
    bound = wrap(pay(GETH), other)
    yield _make_case("The leg of a bundle does not run alone", "INVALID_WRAPPER -", bound[:1], bound)
    timed = (wrap(other, pay(GETH), until=until) for until in (999, 1_000))
    yield _make_case("A bundle is valid until its last second", "OUTSIDE_TIMES -", *timed)
    inward = make_message(GETH, payload=bytes(33))
    outward = make_message(REMOTE)
    take = take_message(REMOTE, inward)
    exchange = wrap(
        other,
        take,
        send_message(GETH, outward, 1),
        pay(GETH, 2),
        replace(other, nonce=1),
        messages={0: [inward], 2: [outward]},
    )
    yield _make_case("The courier delivers and permits the declared messages", "-", exchange)
    cost = wrappers.RELEASE_COST

    def request(advance: int) -> list[Leg]:
        return wrap(other, wrappers.release(GETH, advance), take, messages={0: [inward]})

    yield _make_case(
        "The courier pays an advance that the vault covers, but not in a plain wrapper",
        "- INSUFFICIENT INSUFFICIENT -",
        [wrappers.make_plain_leg(wrappers.release(GETH, cost), rollup=GETH)],
        *(request(advance) for advance in (cost - 1, cost + 1, cost)),
        vault=Sender(1, cost, True),
    )
    yield _make_case(
        "The courier pays no advance without a delivery since the previous leg",
        "INSUFFICIENT INSUFFICIENT",
        wrap(other, wrappers.release(GETH, cost)),
        wrap(other, take, wrappers.release(GETH, cost), messages={0: [inward]}),
        vault=Sender(1, cost, True),
    )
    yield _make_case(
        "A vault without code grants no advance", "INSUFFICIENT", request(cost), vault=Sender(0, cost, False)
    )
    for name, code, transaction in (
        ("reverts", "REVERT", pay(GETH, to=_REVERT)),
        ("halts", "HALT", pay(GETH, to=_HALT)),
        ("lacks a permit", "MESSAGE_MISMATCH", pay(GETH, to=_REVERT, data=b"!Mailbox: undeclared message!")),
        ("sends an undeclared message", "MESSAGE_MISMATCH", send_message(GETH, outward)),
        ("only imitates the taking of a message", "UNTAKEN_MESSAGE", replace(take, to=_IMPOSTOR)),
    ):
        yield _make_case(f"A leg that {name} gives {code}", code, wrap(other, transaction, messages={0: [inward]}))


HANDLERS = [
    Handler(
        "geth_block",
        """Admit wrappers to the open block of a geth rollup, and judge them by what geth reports (A38).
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

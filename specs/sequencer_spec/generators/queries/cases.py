"""Cases for the queries that `answers` defines."""

from functools import partial
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmTerms
from sequencer_spec.evm_calls import CALLS_ADDRESS, encode_system_transaction
from sequencer_spec.execution.claims import GWEI, WITHDRAWALS_ADDRESS
from sequencer_spec.generators.case import to_hex
from sequencer_spec.generators.evm_programs import encode_crossing
from sequencer_spec.generators.execution.devnet import bind, make_devnet_genesis, mark, transact
from sequencer_spec.generators.execution.network import (
    ALPHA,
    BETA,
    BOB,
    DELTA,
    EPSILON,
    FEED,
    GAMMA,
    ZETA,
    change_rollup,
    make_genesis,
)
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.secured_rollups.network import (
    PAY,
    SEND,
    add_assertion,
    add_lie,
    escape,
    get_truth,
    make_challenge,
    make_secured_genesis,
    upload,
)
from sequencer_spec.generators.execution.staking import run
from sequencer_spec.generators.execution.validity import make_validity_genesis
from sequencer_spec.generators.execution.wrappers import ONE, TWO, pay
from sequencer_spec.generators.samples import fill, sign_as_sender
from sequencer_spec.types.control import MineItems, Trigger
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.item import EvmBundle
from sequencer_spec.types.steps import Applied

QUERIES = Suite(partial(make_genesis, has_executors=True))


def _ask(scenario: Scenario, name: str, *arguments: int | str | bytes) -> None:
    """Add a query, which is answered at the end of the block."""
    query = [name, *(to_hex(argument) if isinstance(argument, bytes) else argument for argument in arguments)]
    scenario.blocks[-1].setdefault("queries", []).append(query)


@QUERIES.case("an empty block has no inclusion proof", "proofs#proof-files")
def _(scenario: Scenario) -> None:
    _ask(scenario, "inclusion", 0)


@QUERIES.case("the only item of a block has an inclusion proof", "proofs#proof-files")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA))
    _ask(scenario, "inclusion", 0)


@QUERIES.case(
    "each copy of an item has its own inclusion proof, and the admitted one has the receipt", "proofs#proof-files"
)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(BETA), put(ALPHA), put(BETA), sequence=1, expect="SEQUENCE_GAP")
    scenario.bundle(put(ALPHA))
    scenario.repeat(bundle)
    scenario.repeat(bundle, "SEQUENCE_USED")
    for index in (-1, 0, 3, 4):
        _ask(scenario, "inclusion", index)
    _ask(scenario, "outcome", bundle, 1)


@QUERIES.case("the receipt of a bundle that has waited spans its blocks", "proofs#proof-files")
def _(scenario: Scenario) -> None:
    bundle = scenario.hold()
    scenario.advance()
    scenario.yes(bundle)
    _ask(scenario, "outcome", bundle, 1)


@QUERIES.case("an empty list is proven by the neighbours that it has", "proofs#proof-files")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(BETA))
    for namespace in (0, ALPHA, BETA, GAMMA):
        _ask(scenario, "list", namespace)
    scenario.advance()
    _ask(scenario, "list", ALPHA)


@QUERIES.case("an executor proves the last certified state of its rollup", "proofs#proof-files A11b.2", executes=DELTA)
def _(scenario: Scenario) -> None:
    certified = scenario.hold()
    scenario.yes(certified)
    scenario.advance()
    uncertified = scenario.hold("kv/b")
    scenario.yes(uncertified)
    scenario.roots(1)
    for namespace in (0, ALPHA, DELTA):
        _ask(scenario, "state", namespace, "kv/b")
    for height in (1, 2, 3):
        _ask(scenario, "own_root", height)


@QUERIES.case(
    "the state that provers start from has no unproven step", "Z9", make=make_validity_genesis, executes=DELTA
)
def _(scenario: Scenario) -> None:
    _ask(scenario, "final_root")
    scenario.advance()
    escape(scenario, PAY)
    _ask(scenario, "final_root")


@QUERIES.case(
    "a transaction and its system transaction have the same effects proof",
    "proofs#proof-files A46.1",
    make=make_devnet_genesis,
)
def _(scenario: Scenario) -> None:
    transact(scenario, pay(ONE))
    call = sign_as_sender(pay(ONE, 1, to=CALLS_ADDRESS, data=encode_crossing(900 + TWO, fill(1)), gas=90_000, value=0))
    transact(scenario, call)
    system_hash = keccak(encode_system_transaction(900 + TWO, 900 + ONE, call.hash))
    unknown_hash = fill(1)
    for digest in (call.hash, system_hash, unknown_hash):
        _ask(scenario, "effects", digest)


@QUERIES.case("a data proof has the committed and the aborted bundles of its rollup", "proofs#data-proofs")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), leg(FEED, entries=[b"a"]))
    scenario.bundle(put(BETA))
    scenario.bundle(fail(ALPHA), leg(FEED, entries=[b"b"]), expect="NO:*")
    _ask(scenario, "data", FEED)


@QUERIES.case("a decided bundle has the verdicts that counted", "A8b.4 A8.3")
def _(scenario: Scenario) -> None:
    embedded = scenario.bundle(fail(ALPHA), put(BETA, value=ref(0, "value")), put(GAMMA), expect="NO:*")
    _ask(scenario, "verdicts", embedded)
    external = scenario.bundle(fail(DELTA), put(ALPHA), put(EPSILON), expect="NO:*")
    scenario.no(external)
    _ask(scenario, "verdicts", external)


@QUERIES.case("an EVM rollup has no verdict if a leg fails before its own", "A32.1", make=make_devnet_genesis)
def _(scenario: Scenario) -> None:
    committed = bind(scenario, pay(ONE), pay(TWO))
    _ask(scenario, "verdicts", committed)
    aborted = bind(scenario, mark(ONE, 1, b"!"), pay(TWO), expect="NO:*")
    _ask(scenario, "verdicts", aborted)


@QUERIES.case(
    "a block ends with its mined items and its deliveries",
    "A44e.2 A19b.1",
    make=make_devnet_genesis,
    is_development=True,
)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)))
    payment = sign_as_sender(pay(ONE))
    item = encode((EvmBundle.KIND, EvmTerms(), [payment.raw]))
    control = MineItems((item,), Trigger.AUTOMATIC)
    scenario.bundle(leg(0, op("control"), entries=[encode(control)]))
    scenario.expect_mined("COMMIT")
    _ask(scenario, "appended")


@QUERIES.case(
    "only an undecided item has a deadline, and an assumption is final once the ancestors are resolved", "A9c A55.1"
)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), undeclared=[DELTA], expect="PENDING")
    waiting = scenario.bundle(put(DELTA), put(EPSILON), expect="PENDING")
    aborted = scenario.bundle(fail(ZETA), put(DELTA), expect="NO:*")
    scenario.no(aborted, ZETA)
    sender = scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 5)))
    scenario.advance(3, interval_ms=100)
    delivery = scenario.state.undecided[-1].item_id
    for item in (waiting, aborted, sender, delivery):
        _ask(scenario, "pending", item)


@QUERIES.case(
    "a suspension and a missing bond show between blocks",
    "A13c.1 W5.2",
    make=make_secured_genesis,
    has_seat_accounts=True,
)
def _(scenario: Scenario) -> None:
    run(scenario, BOB, "unbond", 1)
    _ask(scenario, "heartbeat", EPSILON, 1)
    scenario.suspend(EPSILON)
    for rollup in (DELTA, EPSILON):
        _ask(scenario, "rollup", rollup)
        _ask(scenario, "heartbeat", rollup, 8)


@QUERIES.case("a suspended rollup is not frozen, and may send a heartbeat", "A13c.1", has_executors=True)
def _(scenario: Scenario) -> None:
    _ask(scenario, "heartbeat", EPSILON, 1)
    scenario.suspend(EPSILON)
    for rollup in (DELTA, EPSILON):
        _ask(scenario, "rollup", rollup)
        _ask(scenario, "heartbeat", rollup, 8)


@QUERIES.case("a block appends the delivery of its send", "A19")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, op("send", BETA, "usd", BOB, 5)))
    _ask(scenario, "appended")


@QUERIES.case("a closing block has solvent claims and elects one committee", "S6.1 E1.1", epoch_ms=1_000)
def _(scenario: Scenario) -> None:
    _ask(scenario, "solvency")
    for epoch in (2, 3):
        _ask(scenario, "committee", epoch)


def _make_insolvent_genesis(**options: Any) -> Genesis:
    withdrawal = {f"s/{WITHDRAWALS_ADDRESS.hex()}/{1:064x}": GWEI.to_bytes(4)}
    return change_rollup(make_devnet_genesis(has_l1=True, **options), ONE, withdrawal)


@QUERIES.case(
    "a withdrawal that no deposit covers makes the claims insolvent",
    "S6.1",
    make=_make_insolvent_genesis,
    epoch_ms=1_000,
    is_negative=True,
)
def _(scenario: Scenario) -> None:
    _ask(scenario, "solvency")


@QUERIES.case(
    "an executor challenges the first false result until its assertion is dropped",
    "W10.4 W13.1 W13.2 W13.3",
    make=make_secured_genesis,
    executes=DELTA,
    challenge_ms=20_000,
)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance()
    _ask(scenario, "assertion")
    scenario.advance()
    add_assertion(scenario, get_truth(scenario))
    _ask(scenario, "challenge")
    for step in (PAY, SEND, PAY):
        escape(scenario, step)
    scenario.advance(2, restart=True)
    first, _, last = get_truth(scenario, 1).results
    false_assertion = add_lie(scenario, first, Applied(fill(1)), last, segment=1)
    escape(scenario, PAY)
    scenario.advance(2, restart=True)
    add_lie(scenario, Applied(fill(2)), segment=2)
    _ask(scenario, "challenge")
    scenario.advance()
    upload(scenario, make_challenge(scenario, false_assertion, 1))
    _ask(scenario, "challenge")
    _ask(scenario, "assertion")


@QUERIES.case(
    "an executor cannot challenge an assertion that starts from a false final root",
    "W13",
    make=make_secured_genesis,
    executes=DELTA,
    is_negative=True,
)
def _(scenario: Scenario) -> None:
    escape(scenario, PAY)
    scenario.advance(2)
    add_lie(scenario, Applied(fill(1)))
    escape(scenario, PAY)
    scenario.advance(4)
    add_lie(scenario, Applied(fill(2)), segment=1)
    _ask(scenario, "challenge")

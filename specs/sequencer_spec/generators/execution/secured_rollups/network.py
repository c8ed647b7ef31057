"""The network and the items of the cases for secured-rollups.md, in which `delta` is optimistic.

Bob and Carol own its first two seats, which sign by default, and Alice is the watcher. A step of block 1 can be
asserted in block 3, and is then final at the end of block 6.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.execution.claims import WITHDRAWALS_ADDRESS
from sequencer_spec.execution.secured_rollups.execution import list_executed, make_true_assertion
from sequencer_spec.execution.secured_rollups.rollup import SecuredRollup
from sequencer_spec.execution.secured_rollups.steps import run_step
from sequencer_spec.execution.secured_rollups.witness import PartialTree
from sequencer_spec.execution.vm import State
from sequencer_spec.generators.evm_programs import WITHDRAWAL_PROGRAM
from sequencer_spec.generators.execution import wrappers
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BOB,
    CAROL,
    DELTA,
    ZETA,
    make_genesis,
)
from sequencer_spec.generators.execution.scenario import Scenario, leg, op, system_leg
from sequencer_spec.generators.execution.wrappers import REMOTE
from sequencer_spec.generators.samples import fill, get_key
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import Leg
from sequencer_spec.types.genesis import Genesis, Rollup, Security
from sequencer_spec.types.primitives import Digest, RollupId
from sequencer_spec.types.steps import Applied, StepResult
from sequencer_spec.types.transfer import Transfer
from sequencer_spec.types.uploads import Challenge, UploadContent

BOND = 2_000_000
DEPOSIT = 500_000
PAYEE = b"\x77" * 20
SEAT_KEY = get_key("delta-a")
PAY = leg(DELTA, op("transfer", "usd", BOB, 5))
SEND = leg(DELTA, op("send", ALPHA, "usd", BOB, 5))
THEFT = Transfer(
    source=DELTA,
    destination=ALPHA,
    asset="usd",
    sender=ALICE,
    to=BOB,
    amount=900,
    bundle_id=fill(1),
    leg=0,
    operation=0,
)
FAULTY = {SEAT_KEY, get_key("delta-b")}
"""The accounts that are slashed if the default signers lie."""


def make_secured_genesis(
    has_evm: bool = False, is_secured: bool = True, has_seat_accounts: bool = False, **options: Any
) -> Genesis:
    """Make delta and zeta optimistic, and with `has_evm` also the external EVM rollup.

    With `has_seat_accounts`, Bob and Carol own the first two seats of delta.
    """
    window = {"challenge_ms": 3_000, "executor_bond": BOND, "upload_deposit": DEPOSIT}
    options = {"fee_balances": dict.fromkeys((ALICE, BOB, CAROL, SEAT_KEY), 10**9), **window, **options}
    genesis = wrappers.make_ethereum_genesis(**options) if has_evm else make_genesis(has_executors=True, **options)

    def secure(rollup: Rollup) -> Rollup:
        state: State = dict(rollup.state)
        seats = list(rollup.executors)
        if rollup.id == DELTA:
            state |= {f"kv/{index}": 1 for index in range(8)}
            if has_seat_accounts:
                seats[:2] = replace(seats[0], account=BOB), replace(seats[1], account=CAROL)
        elif rollup.id == REMOTE:
            state |= wrappers.make_contract_state(WITHDRAWALS_ADDRESS, WITHDRAWAL_PROGRAM)
            if genesis.l1 is not None:
                del state[f"a/{wrappers.ALICE_ADDRESS.hex()}"]
        rollup = replace(rollup, state=tuple(sorted(state.items())), executors=tuple(seats))
        return replace(rollup, gas_per_second=4_000_000, security=Security.OPTIMISTIC)

    if not is_secured:
        return replace(genesis, allowed_validators=(BOB,))
    rollups = (secure(rollup) if rollup.id in (DELTA, ZETA, REMOTE) else rollup for rollup in genesis.rollups)
    return replace(genesis, rollups=tuple(rollups))


def escape(scenario: Scenario, *legs: Leg, **options: Any) -> Digest:
    """Add a bundle that needs no verdict (W3)."""
    return scenario.bundle(*legs, no_verdict=True, **options)


def get_progress(scenario: Scenario) -> SecuredRollup:
    """Return what validators keep of delta."""
    return scenario.state.secured[DELTA]


def get_truth(scenario: Scenario, segment: int = 0, rollup: RollupId = DELTA) -> Assertion:
    """Return the assertion that a correct executor makes."""
    return make_true_assertion(scenario.state, rollup, segment)


def add_assertion(scenario: Scenario, assertion: Assertion, text: str = "true", **options: Any) -> Assertion:
    """Certify an assertion, and return it."""
    scenario.certify(assertion, f"{text} assertion on segment {assertion.segment}", **options)
    return assertion


def add_lie(scenario: Scenario, *results: StepResult, segment: int = 0) -> Assertion:
    """Certify an assertion that continues its predecessor with these results."""
    lie = Assertion(DELTA, height=1, segment=segment, start_root=get_progress(scenario).asserted_root, results=results)
    return add_assertion(scenario, lie, "false")


def steal(scenario: Scenario, step: Leg = PAY) -> Assertion:
    """Make a step, and in the second block after it assert its true root with a forged transfer."""
    bundle = scenario.bundle(step)
    scenario.yes(bundle)
    scenario.advance(2)
    true_root = get_truth(scenario).get_root(1)
    return add_lie(scenario, Applied(true_root, replace(THEFT, bundle_id=bundle)))


def make_challenge(scenario: Scenario, assertion: Assertion, index: int = 0, before: State | None = None) -> Challenge:
    """Return a challenge of the step at `index`. Its witness comes from the true state, or else from `before`."""
    executed = list_executed(scenario.state, DELTA, assertion.segment)
    tree = PartialTree.from_state(before or executed[index].before)
    step = executed[index].step
    run_step(tree, step, DELTA, scenario.state.rollups)
    step_digests = tuple(execution.step.digest for execution in executed)
    return Challenge(assertion, step_digests, index, step, witness=tuple(tree.loaded))


def send_part(scenario: Scenario, size: int, offset: int, part: bytes, payer: bytes = ALICE, **options: Any) -> Digest:
    """Add one part of an upload that has `size` bytes in all."""
    return scenario.bundle(system_leg("upload", size, offset, signer=payer, entries=[part]), payer=payer, **options)


def upload(scenario: Scenario, content: UploadContent, payer: bytes = ALICE, expect: str = "COMMIT") -> None:
    """Add an upload in one part."""
    data = encode(content)
    send_part(scenario, size=len(data), offset=0, part=data, payer=payer, expect=expect)


def expect_progress(scenario: Scenario, final: int = 0, frauds: int = 0, slashed: Collection[bytes] = ()) -> None:
    """Check the numbers of delta's final segments and proven frauds, and which accounts are slashed."""
    assert get_progress(scenario).final == final
    assert get_progress(scenario).frauds == frauds
    assert {account for account, stake in scenario.state.staking.stakes.items() if stake.is_slashed} == set(slashed)

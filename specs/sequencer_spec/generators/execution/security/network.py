"""The network and the items of the cases for security.md, in which `delta` is optimistic.

Bob and Carol own its first two seats, which sign by default, and Alice is the watcher. A step of block 1 can be
asserted in block 3, and is then final at the end of block 6.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from eth_hash.auto import keccak

from sequencer_spec.encoding import encode
from sequencer_spec.execution.claims import WITHDRAWALS_ADDRESS
from sequencer_spec.execution.evm.rollup import Account
from sequencer_spec.execution.security.execution import list_executed, make_true_assertion
from sequencer_spec.execution.security.rollup import SecuredRollup
from sequencer_spec.execution.security.steps import run_step
from sequencer_spec.execution.security.witness import PartialTree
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
from sequencer_spec.generators.execution.scenario import Scenario, leg, op
from sequencer_spec.generators.execution.wrappers import REMOTE, pay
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
THEFT = Transfer(DELTA, ALPHA, "usd", ALICE, BOB, 900, fill(1), 0, 0)
FAULTY = {BOB, CAROL}


def make_secured_genesis(has_evm: bool = False, is_secured: bool = True, **options: Any) -> Genesis:
    """Make delta and zeta optimistic, and with `has_evm` also the external EVM rollup."""
    window = {"challenge_ms": 3_000, "executor_bond": BOND, "upload_deposit": DEPOSIT}
    options = {"fee_balances": dict.fromkeys((ALICE, BOB, CAROL, SEAT_KEY), 10**9), **window, **options}
    genesis = wrappers.make_ethereum_genesis(**options) if has_evm else make_genesis(has_executors=True, **options)

    def secure(rollup: Rollup) -> Rollup:
        state: State = dict(rollup.state)
        seats = list(rollup.executors)
        if rollup.id == DELTA:
            state |= {f"kv/{index}": 1 for index in range(8)}
            seats[:2] = replace(seats[0], account=BOB), replace(seats[1], account=CAROL)
        elif rollup.id == REMOTE:
            code_hash = keccak(WITHDRAWAL_PROGRAM)
            state |= {f"a/{WITHDRAWALS_ADDRESS.hex()}": Account(1, 0, code_hash).to_bytes()}
            state |= {f"c/{code_hash.hex()}/0": WITHDRAWAL_PROGRAM}
            if genesis.l1 is not None:
                del state[f"a/{pay(REMOTE).sender.hex()}"]
        rollup = replace(rollup, state=tuple(sorted(state.items())), executors=tuple(seats))
        return replace(rollup, gas_per_second=4_000_000, security=Security.OPTIMISTIC)

    secured = (DELTA, ZETA, REMOTE) * is_secured
    return replace(
        genesis, rollups=tuple(secure(rollup) if rollup.id in secured else rollup for rollup in genesis.rollups)
    )


def escape(s: Scenario, *legs: Leg, **options: Any) -> Digest:
    """Add a bundle that needs no verdict (W3)."""
    return s.bundle(*legs, within=0, **options)


def get_progress(s: Scenario) -> SecuredRollup:
    """Return what validators keep of delta."""
    return s.state.secured[DELTA]


def get_truth(s: Scenario, segment: int = 0, rollup: RollupId = DELTA) -> Assertion:
    """Return the assertion that a correct executor makes."""
    return make_true_assertion(s.state, rollup, segment)


def add_assertion(s: Scenario, assertion: Assertion, text: str = "true", **options: Any) -> Assertion:
    """Certify an assertion, and return it."""
    s.certify(assertion, f"{text} assertion on segment {assertion.segment}", **options)
    return assertion


def add_lie(s: Scenario, *results: StepResult, segment: int = 0) -> Assertion:
    """Certify an assertion that continues its predecessor with these results."""
    return add_assertion(s, Assertion(DELTA, 1, segment, get_progress(s).asserted_root, results), "false")


def steal(s: Scenario, step: Leg = PAY) -> Assertion:
    """Make a step, and in the second block after it assert its true root with a forged transfer."""
    s.yes(bundle := s.bundle(step))
    s.advance(2)
    return add_lie(s, Applied(get_truth(s).get_root(1), replace(THEFT, bundle_id=bundle)))


def make_challenge(s: Scenario, assertion: Assertion, index: int = 0, before: State | None = None) -> Challenge:
    """Return a challenge whose witness is taken from the true state, unless another is given."""
    executed = list_executed(s.state, DELTA, assertion.segment)
    tree = PartialTree.from_state(before or executed[index].before)
    step = executed[index].step
    run_step(tree, step, DELTA, s.state.rollups)
    return Challenge(assertion, tuple(run.step.digest for run in executed), index, step, tuple(tree.loaded))


def send_part(s: Scenario, size: int, offset: int, part: bytes, payer: bytes = ALICE, **options: Any) -> Digest:
    """Add one part of an upload."""
    return s.bundle(leg(0, op("upload", size, offset), signer=payer, entries=[part]), payer=payer, **options)


def upload(s: Scenario, content: UploadContent, payer: bytes = ALICE, expect: str = "COMMIT") -> None:
    """Add an upload in one part."""
    data = encode(content)
    send_part(s, len(data), 0, data, payer, expect=expect)


def expect_progress(s: Scenario, final: int = 0, frauds: int = 0, slashed: Sequence[bytes] | set[bytes] = ()) -> None:
    """Check that a case shows what its name says."""
    found = {account for account, stake in s.state.staking.stakes.items() if stake.is_slashed}
    assert (get_progress(s).final, get_progress(s).frauds, found) == (final, frauds, set(slashed))

"""Only true transfers leave a secured rollup of `init`, its users can leave, and the necessary work is paid."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from sequencer.execution.extensions.secured_rollups import segments
from sequencer.execution.extensions.secured_rollups.segments import MAX_UNPROVEN_STEPS
from sequencer.execution.extensions.staking.ledger import read_stake
from sequencer.node.extensions.validity_proofs.folding import fold_unproven_steps, make_ledger
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import ANY_PRICE
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.steps import Applied
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.secured_rollups.payments import read_unproven_steps, read_validity
from sequencer.protocol.secured_rollups.records import Progress, read_progress
from sequencer.protocol.secured_rollups.uploads import (
    AccountAssertion,
    Challenge,
    UploadContent,
    ValidityProof,
    make_announced_legs,
    make_upload_legs,
)
from sequencer.protocol.secured_rollups.window_clock import MAX_STEP_MS
from sequencer.replica.extensions.watcher import Watcher
from sequencer.testing.simulated_proofs import SimulatedCircuits, accept_simulated_proofs
from sequencer.vm.extensions.secured_rollups import StepVM
from tests.support.init_network import InitNetwork, make_leg
from tests.support.tools import needs_engine

pytestmark = needs_engine

ALPHA = 1
OPTIMISTIC = 2
VALIDITY = 3
ROLLUPS = "alpha,opt:transfer:executors=3:security=optimistic,val:transfer:executors=3:security=validity"
RECIPIENT = b"\x07" * 32
PROVING_SECONDS_PER_STEP = 0.3


class Network(InitNetwork):
    def __init__(self) -> None:
        super().__init__("--rollups", ROLLUPS, "--open-registration", executes=[OPTIMISTIC], has_ether=False)
        self.attacker, self.user, self.worker = (self.keys[name] for name in ("alice", "bob", "carol"))
        self.owners = self.genesis.get_rollup(OPTIMISTIC).seat_accounts

    @property
    def progress(self) -> Progress:
        return read_progress(self.engine.state.system.get, OPTIMISTIC)

    @property
    def arrived(self) -> int:
        """The gold that has left the secured rollups."""
        return int(self.engine.state.latest.get_state(ALPHA).get(make_balance_key("gold", RECIPIENT)) or 0)

    def get_funds(self, *owners: Ed25519Signer) -> int:
        return sum(self.engine.state.system.get_fee_balance(each.public_key) for each in owners)

    def leave(self, rollup: int) -> None:
        leg = make_leg(rollup, self.user, "send", ALPHA, "gold", RECIPIENT, 1)
        assert self.run(self.bundle(self.user, leg, no_verdict=True), step_ms=1_000) == ["COMMIT"]
        self.run(step_ms=1_000)

    def upload(self, payer: Ed25519Signer, content: UploadContent) -> list[SignedBundle]:
        return [self.bundle(payer, leg) for leg in make_upload_legs(content, payer.public_key)]

    def make_assertion(self) -> Assertion:
        number = self.progress.asserted
        log = self.engine.state.audits.get_step_log(OPTIMISTIC)
        assertion = log.make_assertion(OPTIMISTIC, 0, number, len(log.segments[number]))
        assert assertion is not None
        return assertion

    def assert_closed_segments(self) -> None:
        while self.progress.asserted < self.progress.closed:
            asserted = self.progress.asserted
            self.run(self.certify(self.make_assertion()))
            assert self.progress.asserted > asserted

    def lie(self) -> Challenge:
        """Let two seats assert that the user has sent too much, and return the challenge."""
        self.leave(OPTIMISTIC)
        (result,) = (true := self.make_assertion()).results
        vm = self.engine.state.create_vms()[OPTIMISTIC]
        assert isinstance(result, Applied)
        assert result.transfer is not None
        assert isinstance(vm, StepVM)
        false = replace(true, results=(replace(result, transfer=replace(result.transfer, amount=500)),))
        self.run(self.certify(false, *self.get_seats(OPTIMISTIC)[:2]))
        return self.engine.state.audits.get_step_log(OPTIMISTIC).make_challenge(
            vm, self.engine.state.latest.get_state(OPTIMISTIC)
        )

    def prove(self) -> ValidityProof:
        rollup = self.genesis.get_rollup(VALIDITY)
        unproven = read_unproven_steps(self.engine.state.system.get, VALIDITY)
        folded = fold_unproven_steps(
            SimulatedCircuits(), rollup, unproven, make_ledger(rollup, unproven, ()), None, lambda _: None
        )
        return ValidityProof((folded.segments,), folded.saved.fold)

    def pass_window(self, further_blocks: int = 1) -> None:
        for _ in range(self.genesis.parameters.challenge_ms // MAX_STEP_MS + further_blocks):
            self.run(step_ms=MAX_STEP_MS)


@pytest.fixture
def net() -> Iterator[Network]:
    with accept_simulated_proofs():
        yield Network()


def test_user_can_afford_to_leave_without_the_executors(net: Network) -> None:
    net.leave(OPTIMISTIC)
    bond = net.bundle(net.user, make_leg(0, net.user, "bond", net.genesis.parameters.executor_bond))
    assert (
        net.run(bond, *net.upload(net.user, AccountAssertion(net.make_assertion())), step_ms=60_000) == ["COMMIT"] * 2
    )
    net.pass_window()
    assert net.arrived == 1


def test_watcher_stops_a_theft_and_is_paid_although_a_copy_of_its_challenge_comes_first(net: Network) -> None:
    challenge = net.lie()
    watcher = Watcher(OPTIMISTIC, net.worker)
    seats = net.get_seats(OPTIMISTIC)
    funds = net.get_funds(net.worker)

    def publish() -> list[bytes]:
        watcher.on_executed(net.engine.state)
        return [item for each in watcher.poll(net.engine.state.height) for item in each.items]

    (announcement,) = publish()
    assert challenge.witness[0] not in announcement
    net.run(announcement)
    revealed = publish()
    assert net.run(*net.upload(net.attacker, challenge)) == ["COMMIT"]
    net.run(*revealed, step_ms=5_000)
    net.run(*net.upload(seats[2], AccountAssertion(net.make_assertion())))
    net.pass_window()
    assert net.get_funds(net.attacker) < funds < net.get_funds(net.worker)
    assert [read_stake(net.engine.state.system.get, each).is_slashed for each in net.owners] == [True, True, False]
    assert net.arrived == 1


def test_stream_of_wrong_challenges_delays_finality_only_by_those_within_the_window(net: Network) -> None:
    wrong = replace(net.lie(), witness=())
    net.pass_window(-2)
    net.run(*net.upload(net.attacker, wrong), *net.upload(net.worker, wrong), step_ms=MAX_STEP_MS)
    assert net.run(*net.upload(net.attacker, wrong), step_ms=MAX_STEP_MS) == ["COMMIT"]
    assert (net.progress.final, net.progress.queued_challenges) == (1, 1)


@pytest.mark.parametrize("rounds", [2, pytest.param(330, marks=pytest.mark.release)])
def test_flood_of_void_escapes_delays_no_exit_and_costs_more_than_its_asserters_earn(net: Network, rounds: int) -> None:
    owned = sum(map(net.engine.state.system.get_fee_balance, net.owners))
    funds = net.get_funds(net.attacker)
    void = make_leg(OPTIMISTIC, net.attacker, "x")
    for _ in range(rounds):
        net.run(*[net.bundle(net.attacker, void, no_verdict=True) for _ in range(200)], step_ms=3_200)
        net.assert_closed_segments()
    net.run(step_ms=1_000)
    net.assert_closed_segments()
    net.leave(OPTIMISTIC)
    net.assert_closed_segments()
    net.pass_window()
    assert (net.arrived, net.progress.voids) == (1, 200 * rounds)
    assert (
        0 < sum(map(net.engine.state.system.get_fee_balance, net.owners)) - owned < funds - net.get_funds(net.attacker)
    )


def test_flood_of_deliveries_neither_outruns_a_prover_nor_shuts_out_escapes(net: Network) -> None:
    def flood(seconds: int, count: int) -> list[str]:
        leg = make_leg(ALPHA, net.attacker, "send", VALIDITY, "gold", RECIPIENT, 1)
        blocks = ([net.bundle(net.attacker, leg, max_price=ANY_PRICE) for _ in range(count)] for _ in range(seconds))
        return [result for block in blocks for result in net.run(*block, step_ms=1_000)]

    assert 0 < flood(30, 8).count("COMMIT") * PROVING_SECONDS_PER_STEP < 30
    net.run(step_ms=60_000)
    assert flood(MAX_UNPROVEN_STEPS, 1)[-1] == "PENDING_FULL"
    net.leave(VALIDITY)


def test_prover_is_paid_although_a_copy_of_its_proof_comes_first(net: Network) -> None:
    funds = net.get_funds(net.worker)
    for _ in range(20):
        net.leave(VALIDITY)
    proof = net.prove()
    net.run(net.bundle(net.worker, make_announced_legs(proof, net.worker.public_key)[0]))
    net.run(*net.upload(net.attacker, proof))
    net.run(*net.upload(net.worker, proof))
    net.run()
    assert net.arrived == 20
    assert net.get_funds(net.attacker) < funds < net.get_funds(net.worker)
    assert net.get_funds(net.user, net.worker) < 2 * funds


def test_W4_one_bundle_of_sends_cannot_take_minutes_of_a_budget_at_the_lowest_price(net: Network) -> None:
    leg = make_leg(ALPHA, net.attacker, "send", VALIDITY, "gold", RECIPIENT, 0)
    (result,) = net.run(net.bundle(net.attacker, *[replace(leg, operations=leg.operations * 64)] * 16))
    assert (net.engine.state.describe_prices(), result) == ({}, "OVERSIZE")
    assert [net.run(net.bundle(net.attacker, *[leg] * count)) == ["OVERSIZE"] for count in (6, 5)] == [True, False]
    net.leave(VALIDITY)


def test_W7_unchallenged_transfer_reaches_no_rollup_whose_prices_its_bundle_has_not_paid(net: Network) -> None:
    net.leave(OPTIMISTIC)
    (result,) = (true := net.make_assertion()).results
    assert isinstance(result, Applied)
    assert isinstance(result.transfer, Transfer)
    false = replace(result, transfer=replace(result.transfer, destination=VALIDITY))
    net.run(net.certify(replace(true, results=(false,))))
    net.pass_window()
    assert (net.progress.final, read_validity(net.engine.state.system.get, VALIDITY).steps) == (1, 0)


@pytest.mark.parametrize("is_blocked", [False, True])
def test_Z8_transfers_that_become_final_together_arrive_no_faster_than_they_are_proven(
    net: Network, monkeypatch: pytest.MonkeyPatch, is_blocked: bool
) -> None:
    monkeypatch.setattr(segments, "MAX_UNPROVEN_STEPS", 8)
    leg = make_leg(OPTIMISTIC, net.attacker, "send", VALIDITY, "gold", RECIPIENT, 1)
    for _ in range(7):
        assert net.run(net.bundle(net.attacker, leg, no_verdict=True), step_ms=1_000) == ["COMMIT"]
    for _ in range(2):
        net.run(step_ms=1_000)
        net.assert_closed_segments()
    net.pass_window(-4)
    payment = make_leg(VALIDITY, net.attacker, "transfer", "gold", RECIPIENT, 1)
    net.run(*[net.bundle(net.attacker, payment)] * is_blocked)
    for _ in range(40):
        net.run(step_ms=2_000)
    waiting = sum(each.transfer is not None for each in net.engine.state.latest.pending)
    assert (read_validity(net.engine.state.system.get, VALIDITY).steps, waiting) == ((0, 4) if is_blocked else (4, 0))
    for _ in range(256):
        net.run(step_ms=2_000)
    net.run(*net.upload(net.worker, net.prove()))
    net.run()
    assert read_validity(net.engine.state.system.get, VALIDITY).steps == 7

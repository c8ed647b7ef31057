"""No price lets a false assertion become final on the genesis of `init`, and a delay costs more and more."""

from dataclasses import replace
from itertools import count

import pytest

from sequencer.execution.extensions.secured_rollups.retention import compute_watcher_retention_ms
from sequencer.execution.extensions.secured_rollups.uploads import UPLOAD_MS
from sequencer.node.rpc.methods.secured_rollups import describe_window_clock
from sequencer.ordering.mempool.screening import ItemScreen
from sequencer.ordering.mempool.window import SMALL_RESERVE, UPLOAD_RESERVE, AdmissionWindow
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.bundle import ANY_PRICE, Leg
from sequencer.protocol.items.extensions.steps import Applied
from sequencer.protocol.pricing import MIN_PRICE, Resource
from sequencer.protocol.secured_rollups.records import Progress, read_progress, read_upload
from sequencer.protocol.secured_rollups.uploads import AccountAssertion, make_announced_legs, make_upload_legs
from sequencer.protocol.secured_rollups.window_clock import (
    MAX_CHALLENGE_PRICE,
    MAX_STEP_MS,
    WindowClock,
    read_window_clock,
)
from sequencer.replica.extensions.watcher import Watcher, compute_max_upload_fee
from sequencer.vm.extensions.secured_rollups import StepVM
from tests.support.init_network import InitNetwork, make_leg
from tests.support.tools import needs_engine

pytestmark = needs_engine

ALPHA = 1
VAULT = 2
GUIDE_FUNDS = 200_000_000
SHORT_WINDOW = ("--param", "challenge_ms=30000")


def make_part(signer: Ed25519Signer, size: int, offset: int, data: bytes) -> Leg:
    return replace(make_leg(0, signer, "upload", size, offset), entries=(data,))


class Network(InitNetwork):
    """The only executor of `vault` attacks a watcher that is funded as the guide says."""

    def __init__(self, *options: str) -> None:
        rollups = "alpha,vault:transfer:executors=1:security=optimistic"
        super().__init__("--rollups", rollups, *options, executes=[VAULT], has_ether=False)
        (self.attacker,) = self.get_seats(VAULT)
        self.watcher_key = Ed25519Signer(b"\x07" * 32)
        self.watcher = Watcher(VAULT, self.watcher_key)
        self._new_accounts = (number.to_bytes(32) for number in count(1))
        alice = self.keys["alice"]
        self.run(self.bundle(alice, make_leg(0, alice, "pay", self.watcher_key.public_key, GUIDE_FUNDS)))
        escape = make_leg(VAULT, alice, "send", ALPHA, "gold", self.attacker.public_key, 1)
        self.run(self.bundle(alice, escape, no_verdict=True))
        self.run(step_ms=1_000)

    @property
    def progress(self) -> Progress:
        return read_progress(self.engine.state.system.get, VAULT)

    @property
    def clock(self) -> WindowClock:
        return read_window_clock(self.engine.state.system.get)

    def make_theft(self) -> Assertion:
        true = self.engine.state.audits.get_step_log(VAULT).make_assertion(VAULT, 0, 0, 1)
        assert true is not None
        (result,) = true.results
        assert isinstance(result, Applied)
        assert result.transfer is not None
        reserve = int(self.engine.state.system.get(f"reserve/{VAULT}/gold") or 0)
        false = replace(result, transfer=replace(result.transfer, amount=reserve))
        return replace(true, results=(false,))

    def assert_theft(self) -> None:
        assert self.run(self.certify(self.make_theft())) == ["COMMIT"]

    def upload(self, signer: Ed25519Signer, legs: list[Leg]) -> None:
        assert set(self.run(*[self.bundle(signer, leg, max_price=ANY_PRICE) for leg in legs])) == {"COMMIT"}

    def assert_theft_with_new_bond(self) -> list[Leg]:
        """Assert falsely from a new account, and return the attacker's own announcement and challenge."""
        alice = self.keys["alice"]
        liar = Ed25519Signer(next(self._new_accounts))
        bond = self.genesis.parameters.executor_bond
        self.run(self.bundle(alice, make_leg(0, alice, "pay", liar.public_key, bond + GUIDE_FUNDS)))
        self.run(self.bundle(liar, make_leg(0, liar, "bond", bond)))
        false = replace(self.make_theft(), height=self.engine.state.height)
        self.upload(liar, make_upload_legs(AccountAssertion(false), liar.public_key))
        vm = self.engine.state.create_vms()[VAULT]
        assert isinstance(vm, StepVM)
        challenge = self.engine.state.audits.get_step_log(VAULT).make_challenge(
            vm, self.engine.state.latest.get_state(VAULT)
        )
        return make_announced_legs(challenge, self.attacker.public_key)

    def prove_fraud_first(self, legs: list[Leg]) -> int:
        """Overtake the watcher at a high price, and return what it has lost."""
        balance = self.engine.state.system.get_fee_balance(self.watcher_key.public_key)
        self.raise_price(Resource.UPLOADS, 24)
        self.upload(self.attacker, legs[:1])
        for _ in range(10):
            self.run(*self.poll_watcher(), step_ms=200)
        self.upload(self.attacker, legs[1:])
        assert self.progress.asserted == 0
        return balance - self.engine.state.system.get_fee_balance(self.watcher_key.public_key)

    def wait_for_challenge(self) -> int:
        """Return the milliseconds until the watcher publishes a challenge. It must warn for all that time."""
        start_ms = self.engine.state.time_ms
        while not self.poll_watcher():
            assert "draining" in (self.watcher.problem or "")
            self.run(step_ms=2 * self.genesis.parameters.idle_ms)
        return self.engine.state.time_ms - start_ms

    def raise_price(self, resource: Resource, goal: int) -> int:
        """Raise a price above `goal` within milliseconds, and return what that has cost."""
        cost = 0
        while self.engine.state.meters.get_price(0, resource) <= goal * MIN_PRICE:
            if resource is Resource.UPLOADS:
                legs = [make_part(self.attacker, 2, 1, b"x")] * 4
            else:
                legs = [make_leg(0, self.attacker, "pay", next(self._new_accounts), 1) for _ in range(500)]
            results = self.run(*[self.bundle(self.attacker, leg, max_price=ANY_PRICE) for leg in legs], step_ms=1)
            assert set(results) <= {"COMMIT", "UPLOAD_GAP"}
            cost += sum(result.fee for result in self.block.results)
        return cost

    def poll_watcher(self) -> list[bytes]:
        self.watcher.on_executed(self.engine.state)
        return [item for message in self.watcher.poll(self.engine.state.height) for item in message.items]

    def expect_proven_fraud(self, blocks: int) -> None:
        frauds = self.progress.frauds
        for _ in range(blocks):
            self.run(*self.poll_watcher(), step_ms=500)
        self.watcher.on_executed(self.engine.state)
        assert (self.progress.frauds, self.progress.final, self.watcher.problem) == (frauds + 1, 0, None)


@pytest.mark.release
def test_W11_price_of_state_neither_refuses_a_challenge_nor_stops_the_clock() -> None:
    """Under the default quota, raising this price would take millions of payments."""
    net = Network("--param", f"system_state_quota={16 << 20}")
    net.raise_price(Resource.STATE, MAX_CHALLENGE_PRICE)
    net.assert_theft()
    net.expect_proven_fraud(blocks=2)
    assert net.clock == WindowClock()


@pytest.mark.parametrize("options", [SHORT_WINDOW, pytest.param((), marks=pytest.mark.release)])
def test_W11_price_of_uploads_only_delays_the_proof_of_a_theft(options: tuple[str, ...]) -> None:
    """Against the default window, the executor gives up when it has spent half of its funds."""
    net = Network(*options)
    budget = net.engine.state.system.get_fee_balance(net.attacker.public_key) // 2 - net.raise_price(
        Resource.UPLOADS, 650
    )
    net.assert_theft()
    start_ms = net.engine.state.time_ms
    window_time_ms = net.clock.get_time(start_ms)
    window_ms = net.genesis.parameters.challenge_ms
    while budget > 0 and net.engine.state.time_ms < start_ms + 2 * window_ms:
        budget -= net.raise_price(Resource.UPLOADS, 650)
        assert set(net.run(*net.poll_watcher(), step_ms=MAX_STEP_MS)) <= {"UNDERPRICED"}
        assert "price of uploads" in (net.watcher.problem or "")
    assert net.clock.get_time(net.engine.state.time_ms) == window_time_ms
    retention_ms = compute_watcher_retention_ms(net.genesis, net.engine.state.system.get, net.engine.state.time_ms)
    assert net.engine.state.time_ms - retention_ms < start_ms - window_ms
    net.expect_proven_fraud(blocks=150)


def test_W11_price_that_rises_only_when_a_challenge_arrives_stops_the_clock_all_the_time() -> None:
    net = Network(*SHORT_WINDOW)
    net.assert_theft()
    for _ in range(2 * net.genesis.parameters.challenge_ms // MAX_STEP_MS):
        if parts := net.poll_watcher():
            net.raise_price(Resource.UPLOADS, MAX_CHALLENGE_PRICE)
            assert net.run(*parts, step_ms=0) == ["UNDERPRICED"]
        net.run(step_ms=MAX_STEP_MS)
        assert net.clock.is_stopped
    net.expect_proven_fraud(blocks=20)


def test_W13_funds_from_the_guide_pay_for_challenges_at_any_price_at_which_the_clock_runs() -> None:
    net = Network()
    largest_fee = compute_max_upload_fee(net.genesis.parameters, MAX_CHALLENGE_PRICE * MIN_PRICE)
    assert net.genesis.parameters.upload_deposit + 5 * largest_fee <= GUIDE_FUNDS
    net.raise_price(Resource.UPLOADS, MAX_CHALLENGE_PRICE - 4)
    net.assert_theft()
    net.expect_proven_fraud(blocks=2)
    assert not net.clock.is_stopped


@pytest.mark.parametrize("blocks_between_purchases", [1, 15])
def test_W11_each_minute_of_a_stopped_clock_costs_more_and_expires_no_upload(blocks_between_purchases: int) -> None:
    net = Network()
    net.run(net.bundle(net.watcher_key, make_part(net.watcher_key, 2_048, 0, bytes(1_024))))
    net.raise_price(Resource.UPLOADS, MAX_CHALLENGE_PRICE)
    costs = [0] * (UPLOAD_MS // 60_000 + 1)
    for second in range(60 * len(costs)):
        net.run(step_ms=1_000)
        assert net.clock.is_stopped
        if second % blocks_between_purchases == 0:
            costs[second // 60] += net.raise_price(Resource.UPLOADS, MAX_CHALLENGE_PRICE)
    assert costs == sorted(set(costs))
    assert costs[-1] > 3 * costs[0]
    assert read_upload(net.engine.state.system.get, net.watcher_key.public_key) is not None


def test_W11_clock_runs_again_by_itself_and_reports_why_it_was_stopped() -> None:
    net = Network()
    for _ in range(2):
        net.raise_price(Resource.UPLOADS, 2 * MAX_CHALLENGE_PRICE)
        states = []
        for _ in range(60):
            net.run(step_ms=500)
            states.append(describe_window_clock(net.engine.state).state)
        assert list(dict.fromkeys(states)) == ["expensive", "cooldown", "running"]


def test_W13_watcher_warns_when_its_challenge_is_lost_for_any_other_reason() -> None:
    net = Network()
    net.assert_theft()
    for _ in range(30):
        net.poll_watcher()
        net.run()
    assert "segment 0" in (net.watcher.problem or "")
    net.expect_proven_fraud(blocks=10)


def test_W13_watcher_does_not_blame_its_peers_for_a_price_that_has_just_fallen() -> None:
    net = Network()
    net.raise_price(Resource.UPLOADS, 650)
    net.assert_theft()
    for _ in range(150):
        net.run(*net.poll_watcher(), step_ms=500)
        assert "peers" not in (net.watcher.problem or "")
    assert net.progress.frauds == 1


def test_W13_attacker_who_proves_its_own_frauds_wastes_one_challenge_in_three_quarters_of_a_window() -> None:
    """The window has its default length, and a long idle interval lets it pass in few blocks."""
    net = Network("--param", "idle_ms=10000")
    net.run(step_ms=61_000)
    wait_ms = net.genesis.parameters.challenge_ms * 3 // 4
    losses = [net.prove_fraud_first(net.assert_theft_with_new_bond()) for _ in range(4)]
    assert sum(losses) == losses[0] > 0

    legs = net.assert_theft_with_new_bond()
    assert net.wait_for_challenge() == wait_ms
    assert net.prove_fraud_first(legs) > 0
    net.assert_theft_with_new_bond()
    assert net.wait_for_challenge() == wait_ms
    net.expect_proven_fraud(blocks=12)

    # The reward has made up for both losses, so the watcher no longer waits.
    net.assert_theft_with_new_bond()
    net.expect_proven_fraud(blocks=2)


def test_O6_load_of_many_payers_leaves_room_for_a_challenge() -> None:
    net = Network()
    net.assert_theft()
    window = AdmissionWindow()
    for number in range(window.limit * 3 // 2):
        window.add_active(number.to_bytes(32), 1)
    screen = ItemScreen(net.genesis.network_id, (), lambda *_: None)
    imitation = net.bundle(net.attacker, replace(make_part(net.attacker, 1, 0, b"x"), rollup=ALPHA))
    assert not screen.is_wanted(imitation.item_bytes, window)
    (part,) = net.poll_watcher()
    assert screen.is_wanted(part, window)
    assert screen.reserve([part], window).items == [part]
    window.add_active(net.attacker.public_key, SMALL_RESERVE + UPLOAD_RESERVE)
    assert not screen.is_wanted(part, window)

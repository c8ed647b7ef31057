"""Latency, message counts and catch-up with the default parameters, in virtual time."""

from collections import Counter

import pytest

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.host import effects as out
from sequencer.protocol.host.events import Event, ItemsChecked, LoadMeasured
from sequencer.protocol.host.peer_messages import GetBatches, Have
from sequencer.protocol.parameters import Parameters
from sequencer.replica.pacing import MIN_WAITING_ITEMS, Pacer
from tests.support.core.committee import make_genesis
from tests.support.core.replicas import HOP_MS, ReplicaCluster, is_executed, make_bundle

DEFAULTS = Parameters()


class LoadedCluster(ReplicaCluster):
    """Four validators, each with its own client."""

    def __init__(self) -> None:
        super().__init__(make_genesis(parameters=DEFAULTS))
        self._submitted: Counter[int] = Counter()

    def load(self, duration_ms: int, validators: int = 4) -> None:
        """Send each of the first validators two transactions per batch interval."""
        step_ms = DEFAULTS.batch_interval_ms // 2 // validators
        for step in range(duration_ms // step_ms):
            index = step % validators
            sequence, nonce_key = divmod(self._submitted[index], 8)
            self.submit(index, make_bundle(self.genesis, sequence, index, nonce_key), request=self.now_ms)
            self._submitted[index] += 1
            self.run(self.now_ms + step_ms)

    def count_sent(self, index: int) -> Counter[type]:
        sent: list[out.Send | out.Broadcast] = [*self.find(index, out.Send), *self.find(index, out.Broadcast)]
        return Counter(type(effect.message) for effect in sent)


def test_L1_P4_E2_quiet_network_certifies_a_transaction_without_waiting_for_a_timer() -> None:
    cluster = LoadedCluster()
    cluster.run(DEFAULTS.idle_ms + 10 * HOP_MS)
    bundle = make_bundle(cluster.genesis, 0)
    cluster.submit(0, bundle)
    cluster.run(cluster.now_ms + 7 * HOP_MS)
    assert is_executed(cluster, bundle.id)
    assert cluster.find(0, out.StoreCommitmentCertificate)[-1].certificate.height == cluster.heights[0]
    for step in cluster.steps:
        sent = {type(effect.message) for effect in step.effects if isinstance(effect, out.Broadcast)}
        assert Have not in sent or Vote in sent


def test_P4b_L4c_busy_network_makes_one_block_per_pace_interval_and_few_haves() -> None:
    cluster = LoadedCluster()
    cluster.load(20 * DEFAULTS.pace_ms)
    sent = cluster.count_sent(0)
    assert 18 <= cluster.heights[0] <= 21
    assert sent[Have] <= cluster.heights[0] // 2
    assert sent[GetBatches] == 0


def test_T5_dead_validator_does_not_lower_the_block_rate() -> None:
    cluster = LoadedCluster()
    cluster.stop(3)
    cluster.load(3_000, validators=3)
    before = cluster.heights[0]
    cluster.load(20 * DEFAULTS.pace_ms, validators=3)
    assert cluster.heights[0] - before >= 18


@pytest.mark.parametrize("outage_ms", [1_000, 3_000, 25_000])
def test_R2_L6_validator_restarted_under_load_catches_up_without_waiting_for_a_retry(outage_ms: int) -> None:
    cluster = LoadedCluster()
    cluster.load(500)
    disk = cluster.stop(3)
    cluster.load(outage_ms, validators=3)
    target = cluster.heights[0]
    cluster.start(3, disk.recover())
    cluster.load(DEFAULTS.fetch_retry_ms // 2, validators=3)
    assert cluster.heights[3] >= target


@pytest.mark.parametrize("victims", [(1,), (1, 2)])
def test_L2b_L6_batch_dropped_on_an_open_connection_is_ordered_with_one_validator_down(
    victims: tuple[int, ...],
) -> None:
    cluster = LoadedCluster()
    cluster.stop(3)
    cluster.is_dropped = lambda source, target, message: (
        isinstance(message, Batch) and source == 0 and target in victims
    )
    cluster.submit(0, make_bundle(cluster.genesis, 0))
    cluster.run(5_000)
    assert [replica.engine.state.header.cut[0].position for replica in cluster.replicas.values()] == [1, 1, 1]


class SlowCluster(LoadedCluster):
    """Validators whose item checks finish late, so that finalized blocks wait to be executed."""

    check_ms = 1_000

    def _post(self, index: int, delay_ms: int, event: Event) -> None:
        super()._post(index, self.check_ms if isinstance(event, ItemsChecked) else delay_ms, event)

    def measure(self) -> tuple[int, int]:
        """Return the blocks and batches of validator 0 in three seconds of load, after a warm-up."""
        self.load(4_000)
        height = self.heights[0]
        batches = self.count_sent(0)[Batch]
        self.load(3_000)
        return self.heights[0] - height, self.count_sent(0)[Batch] - batches


def test_L1d_P4b_slow_execution_halves_the_block_and_batch_rates_until_it_recovers() -> None:
    cluster = SlowCluster()
    slow_blocks, slow_batches = cluster.measure()
    cluster.check_ms = 1
    blocks, batches = cluster.measure()
    assert 0 < 2 * slow_blocks <= blocks
    assert 0 < 2 * slow_batches <= batches


class MeasuredCluster(LoadedCluster):
    def measure(self, busy_percent: int) -> int:
        """Return the number of blocks during twenty full paces at a measured load."""
        for index in range(4):
            for _ in range(8):
                self.handle(index, LoadMeasured(busy_percent))
        self.load(2 * DEFAULTS.pace_ms)
        height = self.heights[0]
        self.load(20 * DEFAULTS.pace_ms)
        return self.heights[0] - height


def test_P4b_spare_cpu_gives_up_to_six_times_the_blocks_until_the_load_returns() -> None:
    cluster = MeasuredCluster()
    assert 4 * 20 <= cluster.measure(busy_percent=10) <= 6 * 20 + 1
    assert 18 <= cluster.measure(busy_percent=100) <= 21


@pytest.mark.parametrize(
    ("count", "wait_ms", "pace_ms"),
    [(MIN_WAITING_ITEMS - 1, 4_000, 0), (MIN_WAITING_ITEMS, 100, 50), (MIN_WAITING_ITEMS, 4_000, DEFAULTS.pace_ms)],
)
def test_L1d_P4b_queue_for_verdicts_sets_intervals_no_longer_than_those_of_a_busy_validator(
    count: int, wait_ms: int, pace_ms: int
) -> None:
    pacer = Pacer(DEFAULTS)
    for _ in range(20):
        pacer.on_load(busy_percent=0)
    pacer.update(execution_delay_ms=0, waits_ms=[wait_ms] * count)
    assert pacer.min_pace_ms == pace_ms
    share = max(pace_ms, pacer.max_pace_ms) / DEFAULTS.pace_ms
    assert pacer.batch_interval_ms == int(share * DEFAULTS.batch_interval_ms)


def test_L4c_deferred_have_is_sent_when_its_batch_stays_unfinalized() -> None:
    cluster = MeasuredCluster()
    cluster.measure(busy_percent=10)
    cluster.run(cluster.now_ms + DEFAULTS.have_interval_ms)
    cluster.is_dropped = lambda source, target, message: isinstance(message, Vote)
    haves = cluster.count_sent(1)[Have]
    cluster.submit(0, make_bundle(cluster.genesis, 0, 0, 9), request=0)
    cluster.run(cluster.now_ms + DEFAULTS.have_interval_ms // 4)
    assert cluster.count_sent(1)[Have] == haves
    cluster.run(cluster.now_ms + DEFAULTS.have_interval_ms // 2)
    assert cluster.count_sent(1)[Have] == haves + 1

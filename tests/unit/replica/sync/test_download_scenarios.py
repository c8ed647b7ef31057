"""How a whole replica runs the rounds of state sync, and what it does with faulty or slow providers (R2e-R2i)."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from sequencer.replica.sync import epoch_sync
from sequencer.replica.sync.block_sync import MIN_REQUEST_INTERVAL_MS
from sequencer.replica.sync.snapshot_download import CHUNK_TIMEOUT_MS, DOWNLOAD_BASE_MS, DOWNLOAD_MS_PER_CHUNK
from sequencer.replica.sync.state_sync import (
    CONNECT_WAIT_MS,
    MAX_BLOCK_SYNC_PAUSE_MS,
    MAX_ROUND_PAUSE_MS,
    MAX_TIMEOUT_FACTOR,
    MIN_FAULTY_BACKOFF_MS,
    MIN_ROUND_PAUSE_MS,
    OFFER_TIMEOUT_MS,
    SLOW_PENALTY_MS,
)
from sequencer_spec.encoding import encode
from sequencer_spec.generators.consensus.steps import make_first_hello
from sequencer_spec.generators.replication.followers import (
    LargeSnapshot,
    make_open_network,
    make_trust,
    offer_snapshot,
    supply_snapshot,
)
from sequencer_spec.generators.replication.network import PEERS, Network
from sequencer_spec.generators.replication.restarts import make_shrinking_network
from sequencer_spec.generators.replication.scenario import NO_OFFER, Scenario, start_follower, start_member
from sequencer_spec.hashing import Tag, hash_tagged
from sequencer_spec.peer_messages import GetEpochChanges, SnapshotChunk, SnapshotOffer

pytestmark = pytest.mark.usefixtures("real_node")

OBSERVED = "get_snapshot get_snapshot_chunk"
NEW_ROUND = "get_snapshot to 0 1 2"
"""The requests with which a validator starts a round."""
CHUNK_BYTES = 262_144


class Chain:
    """A network of empty blocks that retains 2 heights, with the offer and the only chunk of each height's snapshot."""

    def __init__(self, length: int) -> None:
        self.network = Network(retain_heights=2)
        self.offers: dict[int, SnapshotOffer] = {}
        self.chunks: dict[int, SnapshotChunk] = {}
        for height in range(1, length + 1):
            self.network.extend()
            self.offers[height], self.chunks[height] = self.network.take_snapshot()

    def start_behind(self) -> Scenario:
        """Return a validator that has requested offers, because its peers are at height 3."""
        scenario = start_member(self.network, OBSERVED)
        scenario.hello(PEERS, finalized_height=3)
        return scenario

    def start_with_one_peer(self, observe: str = OBSERVED) -> Scenario:
        """Return a full node that has requested an offer from its only peer."""
        scenario = Scenario(self.network, observe, offline=[1, 2, 3])
        scenario.wait(CONNECT_WAIT_MS)
        return scenario

    def make_false_offer(self, *chunks: bytes, signers: Sequence[int] = PEERS) -> SnapshotOffer:
        """Return an offer of height 2 whose manifest names these chunks, which are no snapshot."""
        manifest = self.network.make_manifest(b"".join(chunks), height=2, signers=signers)
        hashes = tuple(hash_tagged(Tag.SNAPSHOT_CHUNK, chunk) for chunk in chunks)
        return replace(self.offers[2], manifest=replace(manifest, chunks=hashes))

    def offer_two_heights(self, scenario: Scenario) -> None:
        """Let peer 2 offer height 3, and then peers 0 and 1 offer height 2."""
        scenario.receive(2, self.offers[3])
        scenario.receive((0, 1), self.offers[2])


def test_R2f_rounds_repeat_with_growing_pauses_while_a_weak_quorum_is_far_ahead():
    chain = Chain(length=3)
    scenario = start_member(chain.network, OBSERVED)
    scenario.hello(0, finalized_height=2)
    scenario.hello(1, finalized_height=1)
    scenario.expect_silence()
    scenario.hello(1, finalized_height=2)
    scenario.expect(NEW_ROUND)
    for pause_ms in (MIN_ROUND_PAUSE_MS, 2 * MIN_ROUND_PAUSE_MS, MAX_ROUND_PAUSE_MS, MAX_ROUND_PAUSE_MS):
        scenario.receive(PEERS, chain.offers[1])
        scenario.expect_after(pause_ms, NEW_ROUND)


def test_R2e_neither_a_peer_that_has_the_next_block_nor_an_old_connection_counts_as_having_pruned_it():
    chain = Chain(length=3)
    scenario = start_follower(chain.network, OBSERVED)
    scenario.wait(MIN_ROUND_PAUSE_MS)
    scenario.respond(0, oldest=1)
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.respond(1, oldest=2)
    scenario.step(connect=1)
    scenario.wait(MIN_REQUEST_INTERVAL_MS)
    scenario.respond(2, oldest=2)
    scenario.expect_silence()


def test_R2f_wait_for_offers_doubles_up_to_a_limit_while_no_weak_quorum_responds():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    for failed_rounds in range(5):
        timeout_ms = OFFER_TIMEOUT_MS * min(2**failed_rounds, MAX_TIMEOUT_FACTOR)
        pause_ms = min(MIN_ROUND_PAUSE_MS * 2**failed_rounds, MAX_ROUND_PAUSE_MS)
        scenario.receive(0, NO_OFFER)
        scenario.expect_after(timeout_ms + pause_ms, NEW_ROUND)


def test_R2f_first_requested_offer_of_a_peer_is_taken_when_the_wait_ends():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.receive((0, 1), NO_OFFER)
    scenario.wait(OFFER_TIMEOUT_MS + MIN_ROUND_PAUSE_MS)
    scenario.receive(0, chain.offers[2])
    scenario.receive(0, chain.offers[3])
    scenario.step(connect=1)
    scenario.receive(1, chain.offers[3])
    scenario.expect_after(OFFER_TIMEOUT_MS, "get_snapshot_chunk 2 0 to 0")


def test_R2f_no_offer_is_awaited_from_a_connection_that_has_ended():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.receive(0, chain.offers[2])
    scenario.step(connect=2)
    scenario.step(disconnect=1)
    scenario.expect("get_snapshot_chunk 2 0 to 0")


def test_R2f_heights_and_offers_are_weighed_by_the_newest_known_committee():
    network = make_shrinking_network(retain_heights=2)
    network.extend()
    older_offer, _ = network.take_snapshot()
    network.extend()
    newer_offer, _ = network.take_snapshot()
    scenario = start_member(network, "get_snapshot get_snapshot_chunk")
    scenario.receive_changes(1, network.end_epoch(0), network.end_epoch(1))
    scenario.hello((0, 1), finalized_height=3)
    scenario.expect_silence()
    scenario.hello(2, finalized_height=3)
    scenario.expect("get_snapshot to 0 1 2 4")
    scenario.receive(0, newer_offer)
    scenario.receive(1, older_offer)
    scenario.receive((2, 4), NO_OFFER)
    scenario.expect("get_snapshot_chunk 2 0 to 1")


def test_R2f_timeouts_end_a_download_and_double_the_waits_until_one_succeeds():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.receive((1, 2), NO_OFFER)
    scenario.receive(0, chain.offers[2])
    scenario.wait(CHUNK_TIMEOUT_MS)
    scenario.wait(CHUNK_TIMEOUT_MS)
    scenario.expect("get_snapshot_chunk 2 0 to 0")
    scenario.expect_after(CHUNK_TIMEOUT_MS + MIN_ROUND_PAUSE_MS, NEW_ROUND)
    scenario.receive(0, chain.offers[2])
    scenario.receive(1, NO_OFFER)
    scenario.receive(2, chain.offers[3])
    scenario.expect_after(2 * CHUNK_TIMEOUT_MS, "get_snapshot_chunk 3 0 to 2")
    scenario.receive(2, chain.chunks[3])
    scenario.hello(PEERS, finalized_height=5)
    scenario.expect(NEW_ROUND)
    scenario.expect_after(OFFER_TIMEOUT_MS + MIN_ROUND_PAUSE_MS, NEW_ROUND)


def test_R2f_chunk_resets_its_providers_timeouts_and_extends_the_deadline():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.receive((1, 2), NO_OFFER)
    scenario.receive(0, chain.make_false_offer(bytes(CHUNK_BYTES), b"x"))
    # Two requests time out before the chunk and two after it. Three in a row would end the download.
    before_chunk_ms = 5 * CHUNK_TIMEOUT_MS // 2
    scenario.wait(before_chunk_ms)
    scenario.receive(0, SnapshotChunk(height=2, index=0, data=bytes(CHUNK_BYTES)))
    scenario.wait(2 * CHUNK_TIMEOUT_MS)
    scenario.expect("get_snapshot_chunk 2 1 to 0")
    elapsed_ms = before_chunk_ms + 2 * CHUNK_TIMEOUT_MS
    scenario.expect_after(DOWNLOAD_BASE_MS + DOWNLOAD_MS_PER_CHUNK - elapsed_ms + MIN_ROUND_PAUSE_MS, NEW_ROUND)


@pytest.mark.parametrize(("elapsed_ms", "subject"), [(SLOW_PENALTY_MS - 1, "3 0 to 2"), (SLOW_PENALTY_MS, "2 0 to 0")])
def test_R2f_failed_providers_count_again_when_their_penalty_ends(elapsed_ms, subject):
    chain = Chain(length=3)
    scenario = chain.start_behind()
    chain.offer_two_heights(scenario)
    scenario.receive((0, 1), replace(chain.chunks[2], data=b""))
    for peer in PEERS:
        scenario.step(connect=peer)
    scenario.wait(elapsed_ms)
    scenario.hello(PEERS, finalized_height=3)
    chain.offer_two_heights(scenario)
    scenario.expect(f"get_snapshot_chunk {subject}")


@pytest.mark.parametrize("part", ["manifest", "chunk", "snapshot"])
def test_R2f_sender_of_invalid_data_is_left_out_of_the_rounds_until_its_exclusion_ends(part):
    chain = Chain(length=3)
    offers = {
        "manifest": chain.make_false_offer(b"x", signers=(0, 1)),
        "chunk": chain.offers[2],
        "snapshot": chain.make_false_offer(b"x"),
    }
    scenario = chain.start_behind()
    scenario.receive((1, 2), NO_OFFER)
    scenario.receive(0, offers[part])
    if part != "manifest":
        scenario.receive(0, replace(chain.chunks[2], data=b"x"))
    scenario.expect(banned=[0])
    scenario.step(connect=0)
    scenario.wait(MIN_FAULTY_BACKOFF_MS - 1)
    scenario.expect("get_snapshot to 1 2")
    scenario.wait(MAX_TIMEOUT_FACTOR * OFFER_TIMEOUT_MS + MAX_ROUND_PAUSE_MS + 1)
    scenario.expect(NEW_ROUND)


def test_R2g_peer_that_has_offered_other_bytes_for_the_installed_block_is_banned_and_left_out():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.receive(2, chain.make_false_offer(b"x"))
    scenario.receive((0, 1), chain.offers[2])
    scenario.receive(0, chain.chunks[2])
    scenario.expect(height=2, banned=[2])
    scenario.step(connect=2)
    scenario.hello(PEERS, finalized_height=9)
    scenario.expect("get_snapshot to 0 1")


def test_R2f_block_sync_stays_paused_if_a_weak_quorum_offers_the_snapshot():
    chain = Chain(length=3)
    network = chain.network
    scenario = Scenario(network, "sync_request")
    scenario.receive((0, 1), chain.offers[2])
    scenario.receive((2, 3), NO_OFFER)
    scenario.expect_after(MAX_BLOCK_SYNC_PAUSE_MS)  # No message is expected.


def test_R2f_block_sync_stays_paused_during_a_download_if_the_next_block_is_pruned():
    chain = Chain(length=3)
    scenario = chain.start_with_one_peer("sync_request")
    scenario.receive(0, NO_OFFER)
    scenario.respond(0, oldest=2)
    scenario.wait(MIN_ROUND_PAUSE_MS)
    scenario.receive(0, chain.offers[2])
    scenario.wait(5_000)
    scenario.expect_silence()


def test_R2g_snapshot_that_the_node_has_overtaken_is_not_installed():
    chain = Chain(length=3)
    network = chain.network
    scenario = chain.start_behind()
    scenario.receive(PEERS, chain.offers[2])
    scenario.finalize(*network.blocks)
    scenario.receive(0, chain.chunks[2])
    scenario.expect(height=3)
    scenario.hello(PEERS, finalized_height=5)
    scenario.expect_after(MIN_ROUND_PAUSE_MS, NEW_ROUND)


def test_R2g_what_arrives_during_an_installation_takes_effect_after_it():
    chain = Chain(length=3)
    network = chain.network
    scenario = chain.start_behind()
    scenario.reveal_history()
    scenario.receive(PEERS, chain.offers[2])
    scenario.receive(0, chain.chunks[2], merge=True)
    scenario.step(connect=2, merge=True)
    scenario.receive(2, replace(make_first_hello(network.genesis), finalized_height=9), merge=True)
    scenario.step(wait=3_000, merge=True)
    scenario.finalize(network.blocks[2], observe=["commitment_vote"])
    scenario.expect("commitment_vote 3 * to 0 1 2", height=3)
    scenario.step(restart=True)
    scenario.expect(height=3)


def test_R2g_second_snapshot_keeps_the_connections_that_were_made_after_the_first():
    chain = Chain(length=3)
    scenario = chain.start_behind()
    scenario.hello(1, epoch=1)
    scenario.receive(PEERS, chain.offers[2])
    scenario.receive(0, chain.chunks[2], merge=True)
    scenario.step(disconnect=2)
    scenario.step(connect=2)
    longer_chain = Chain(length=4)
    scenario.hello((0, 2), finalized_height=9)
    scenario.receive(PEERS, longer_chain.offers[4])
    scenario.receive(0, longer_chain.chunks[4])
    scenario.receive((0, 1), NO_OFFER)
    scenario.expect_after(OFFER_TIMEOUT_MS + MIN_ROUND_PAUSE_MS, NEW_ROUND)


def test_L4b_validator_announces_the_positions_to_which_a_snapshot_has_advanced_the_lanes():
    network = Network(retain_heights=2, lane_window=4)
    for _ in range(2):
        network.extend(b"item")
    offer, chunk = network.take_snapshot()
    scenario = start_member(network)
    scenario.reveal_history()
    scenario.hello(PEERS, finalized_height=2)
    scenario.receive(PEERS, offer)
    scenario.receive(0, chunk, wait=200, observe=["announced"])
    scenario.expect(announced=[2, 0, 0, 0])


def test_R2i_snapshot_with_the_entries_of_a_large_state_bans_its_providers():
    large = LargeSnapshot()
    scenario = large.start()
    supply_snapshot(scenario, large.with_entries)
    scenario.expect(banned=[1])


def test_R2i_snapshot_with_only_the_root_of_a_small_state_bans_its_providers():
    large = LargeSnapshot()
    scenario = large.start(max_inline_bytes=1 << 20)
    namespaces = (large.with_entries.namespaces[0], *large.with_roots.namespaces[1:])
    supply_snapshot(scenario, replace(large.with_entries, namespaces=namespaces))
    scenario.expect(banned=[1])


def test_R2i_only_the_provider_that_was_asked_counts_and_none_that_has_sent_no_nodes():
    large = LargeSnapshot()
    responses = large.list_responses()
    scenario = large.start()
    supply_snapshot(scenario, large.with_roots)
    scenario.receive(2, responses[0])
    scenario.receive(1, replace(large.chunk, data=b"x"))
    scenario.expect_silence()
    scenario.receive(1, replace(responses[0], preimages=()))
    scenario.expect_silence()
    scenario.receive(1, responses[0])
    scenario.expect_silence()


def test_R2i_excluded_provider_that_reconnects_is_not_asked_for_nodes():
    large = LargeSnapshot()
    scenario = large.start()
    offer_snapshot(scenario, large.manifest, providers=[1, 2])
    scenario.receive(1, replace(large.chunk, data=b"x"))
    scenario.step(connect=1)
    scenario.receive(2, large.chunk)
    scenario.expect("get_state_nodes 0 1 to 2")


def test_R2i_chunks_and_nodes_share_one_pause_of_block_sync_in_each_round():
    large = LargeSnapshot()
    scenario = large.start("sync_request")
    offer_snapshot(scenario, large.manifest)
    scenario.wait(1_500)
    scenario.receive(1, large.chunk)
    scenario.expect_after(MAX_BLOCK_SYNC_PAUSE_MS - 1_500, "sync_request 1 to 0")
    scenario.receive(1, replace(large.list_responses()[0], preimages=()))
    scenario.wait(MIN_ROUND_PAUSE_MS)
    scenario.hello((0, 1), finalized_height=5)
    scenario.step(disconnect=0)
    scenario.step(connect=0)
    offer_snapshot(scenario, large.manifest)
    scenario.expect_after(MAX_BLOCK_SYNC_PAUSE_MS, "sync_request 1 *")


@pytest.mark.parametrize("count", [1, -1])
def test_R2i_download_resumes_after_a_restart(count):
    large = LargeSnapshot()
    responses = large.list_responses()
    scenario = large.start()
    for part in (responses[:count], responses[count:]):
        scenario.step(restart=True)
        offer_snapshot(scenario, large.manifest)
        scenario.receive(1, part[0])  # The node has not requested this yet.
        scenario.receive(1, large.chunk, wait=5)
        for response in part:
            scenario.receive(1, response, wait=5)
    scenario.expect(height=2)


def test_D1b_offer_of_a_later_epoch_waits_for_its_committee_and_the_changes_outlast_the_blocks():
    network = Network(epoch_ms=2_000, retain_heights=2)
    network.grow(5)
    data = encode(network.ledger.take_snapshot())
    changes = [network.end_epoch(0), network.end_epoch(1)]
    scenario = Scenario(network, "get_epoch_changes get_snapshot_chunk epoch_changes")
    offer_snapshot(scenario, network.make_manifest(data, height=5, signers=(0, 2, 3)), [1, 3])
    scenario.expect_after(epoch_sync.RESPONSE_TIMEOUT_MS, "get_epoch_changes 0 to 3")
    scenario.receive_changes(3, changes[0])
    scenario.expect("get_epoch_changes 1 to 1")
    scenario.receive_changes(1, changes[1])
    scenario.expect("get_snapshot_chunk 5 0 to 1")
    scenario.receive(1, SnapshotChunk(height=5, index=0, data=data))
    scenario.expect(height=5, epoch=2)
    scenario.receive(0, GetEpochChanges(first=0))
    scenario.expect("epoch_changes 0 1 to 0")


@pytest.mark.parametrize(("height", "start_ms", "has_trust"), [(1, 3_999, False), (3, 5_999, True)])
def test_E13b_snapshot_is_installed_just_before_its_trusting_period_ends(height, start_ms, has_trust):
    network = make_open_network()
    network.grow(height)
    data = encode(network.ledger.take_snapshot())
    network.grow(4 - height)
    scenario = Scenario(network, start_ms=start_ms, trust=make_trust(network, epoch=0) if has_trust else None)
    scenario.receive_changes(0, network.end_epoch(0))
    offer_snapshot(scenario, network.make_manifest(data, height))
    scenario.receive(1, SnapshotChunk(height, index=0, data=data))
    scenario.expect(height=height)

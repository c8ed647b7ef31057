"""The simulated network provides the delivery guarantees of TCP and no stronger ones (G4)."""

import random

from sequencer.protocol.host.peer_messages import GetBlockHeaders, PeerMessage, SyncRequest, SyncResponse
from sequencer.testing.simulation.runtime.network import DelayProfile, Impairment, SimulatedNetwork
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler


class RecordingEndpoint:
    """A node that records its connection events and messages."""

    def __init__(self) -> None:
        self.is_running = True
        self.seen: list[object] = []

    def on_connected(self, peer: int) -> None:
        self.seen.append(("connected", peer))

    def on_disconnected(self, peer: int) -> None:
        self.seen.append(("disconnected", peer))

    def on_progress(self, peer: int, size: int) -> None:
        self.seen.append(("progress", peer))

    def on_message(self, peer: int, message: PeerMessage) -> None:
        self.seen.append(message)

    def get_messages(self) -> list[object]:
        return [entry for entry in self.seen if not isinstance(entry, tuple)]


def make_network(seed: int, size: int = 2) -> tuple[Scheduler, SimulatedNetwork, list[RecordingEndpoint]]:
    scheduler = Scheduler()
    network = SimulatedNetwork(scheduler, str(seed), size, DelayProfile(1_000, 20_000, 200_000))
    endpoints = [RecordingEndpoint() for _ in range(size)]
    network.attach(list(endpoints))
    run(scheduler, 1)
    return scheduler, network, endpoints


def run(scheduler: Scheduler, seconds: float) -> None:
    scheduler.run_until(scheduler.now_us + int(seconds * SECOND))


def make_vote_message(number: int) -> GetBlockHeaders:
    return GetBlockHeaders(bytes(32), number)


def make_data_message(number: int) -> SyncRequest:
    return SyncRequest(number, 1)


def test_open_connection_delivers_each_stream_in_order_and_independently() -> None:
    scheduler, network, endpoints = make_network(1)
    for number in range(40):
        network.send(0, 1, make_vote_message(number))
        network.send(0, 1, make_data_message(number))
    run(scheduler, 2)
    messages = endpoints[1].get_messages()
    assert [m.count for m in messages if isinstance(m, GetBlockHeaders)] == list(range(40))
    assert [m.from_height for m in messages if isinstance(m, SyncRequest)] == list(range(40))
    alternating = [
        message for number in range(40) for message in (make_vote_message(number), make_data_message(number))
    ]
    assert messages != alternating


def test_R2c_delayed_response_is_reported_as_arriving_but_a_delayed_request_is_not() -> None:
    for message, is_reported in ((SyncResponse((), None), True), (make_data_message(1), False)):
        scheduler, network, endpoints = make_network(1)
        impairment = Impairment(random.Random(1), lambda *nodes: None, max_extra_us=0, hold_until_us=2 * SECOND)
        network.get_link(0, 1).impairments.append(impairment)
        network.send(0, 1, message)
        run(scheduler, 2)
        assert (("progress", 0) in endpoints[1].seen) == is_reported
        assert endpoints[1].seen[-1] == message


def test_broken_connection_loses_a_suffix_and_reconnects() -> None:
    lengths = set()
    for seed in range(30):
        scheduler, network, endpoints = make_network(seed)
        for number in range(30):
            network.send(0, 1, make_vote_message(number))
            run(scheduler, 0.001)
        network.break_connection(0, 1)
        run(scheduler, 5)
        arrived = [m.count for m in endpoints[1].get_messages() if isinstance(m, GetBlockHeaders)]
        assert arrived == list(range(len(arrived)))
        lengths.add(len(arrived))
        for endpoint, peer in zip(endpoints, (1, 0), strict=True):
            assert endpoint.seen.count(("disconnected", peer)) == 1
            assert endpoint.seen.count(("connected", peer)) == 2
    assert len(lengths) > 5


def test_crash_loses_incoming_messages_but_not_those_already_sent() -> None:
    for seed in range(30):
        scheduler, network, endpoints = make_network(seed)
        for number in range(30):
            network.send(0, 1, make_vote_message(number))
            network.send(1, 0, make_vote_message(number))
        endpoints[0].is_running = False
        network.drop_node(0)
        network.send(0, 1, make_vote_message(30))
        network.send(1, 0, make_vote_message(30))
        endpoints[0].is_running = True
        network.reconnect_node(0)
        run(scheduler, 5)
        assert endpoints[1].seen[1:] == [*map(make_vote_message, range(30)), ("disconnected", 0), ("connected", 0)]
        assert endpoints[0].seen == [("connected", 1)] * 2


def test_node_that_crashes_while_connecting_reconnects_after_its_restart() -> None:
    for seed in range(30):
        scheduler, network, endpoints = make_network(seed)
        network.break_connection(0, 1)
        while not (network.is_connected(0, 1) or network.is_connected(1, 0)):
            run(scheduler, 0.0001)
        endpoints[0].is_running = False
        network.drop_node(0)
        run(scheduler, 2)
        endpoints[0].is_running = True
        network.reconnect_node(0)
        run(scheduler, 3)
        assert (network.is_connected(0, 1), network.is_connected(1, 0)) == (True, True), seed


def test_break_after_a_crash_loses_the_messages_in_flight() -> None:
    scheduler, network, endpoints = make_network(5)
    network.send(0, 1, make_vote_message(1))
    endpoints[0].is_running = False
    network.drop_node(0)
    network.break_connection(0, 1)
    run(scheduler, 5)
    assert endpoints[1].seen == [("connected", 0), ("disconnected", 0)]


def test_message_sent_before_a_break_is_detected_is_lost_and_counted() -> None:
    scheduler, network, endpoints = make_network(3)
    lost = list[tuple[int, ...]]()
    network.break_connection(0, 1, lambda *nodes: lost.append(nodes))
    network.send(0, 1, make_vote_message(1))
    run(scheduler, 5)
    assert endpoints[1].get_messages() == []
    assert lost == [(0, 1)]


def test_no_message_arrives_before_the_connection_event() -> None:
    for seed in range(30):
        scheduler, network, endpoints = make_network(seed)
        network.break_connection(0, 1)
        for number in range(400):
            network.send(0, 1, make_vote_message(number))
            run(scheduler, 0.01)
        run(scheduler, 1)
        first = next(index for index, entry in enumerate(endpoints[1].seen) if not isinstance(entry, tuple))
        assert endpoints[1].seen[first - 1] == ("connected", 0)


def test_partition_blocks_only_its_pairs_until_it_heals() -> None:
    scheduler, network, endpoints = make_network(4, size=3)
    partition = network.partition([(0, 1), (0, 2)])
    run(scheduler, 5)
    network.send(0, 1, make_vote_message(1))
    network.send(2, 1, make_vote_message(2))
    run(scheduler, 2)
    assert endpoints[1].get_messages() == [make_vote_message(2)]
    network.heal(partition)
    run(scheduler, 5)
    network.send(0, 1, make_vote_message(3))
    run(scheduler, 1)
    assert endpoints[1].get_messages()[-1] == make_vote_message(3)

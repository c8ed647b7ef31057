"""A node with a slow link does not send data again that is still on its way (L6, O7)."""

import random
from collections import Counter

import pytest

from p2p.protocols import StreamName
from sequencer import sdk
from sequencer.protocol.host.peer_messages import Batches, peek_message_type
from sequencer.testing import Devnet
from sequencer.testing.devnet.virtual.interception import InterceptedNetwork

BUNDLES = 8


def publish(devnet: Devnet, node: str) -> None:
    """Send large bundles to a node, and wait until they are final."""
    generator = random.Random(1)
    with sdk.SyncClient(devnet.get_url(node)) as client:
        genesis = client.fetch_genesis()
        account = next(sdk.Account(each.seed) for each in client.get_dev_accounts() if each.name == "load0")
        bundles = []
        for sequence in range(BUNDLES):
            builder = sdk.BundleBuilder(genesis).add_data("feed", account, [generator.randbytes(60_000)])
            bundles.append(sdk.sign_bundle(builder.build(account, sequence, valid_from=0), [account]))
        client.send_many(bundles)
        client.wait_for_final(bundles[-1].id, 60)


@pytest.mark.devnet(1, "feed:data", full_nodes=1, profile="public", time="virtual", seed=1)
def test_O7_full_node_gossips_little_more_than_its_clients_have_sent(devnet: Devnet) -> None:
    devnet.wait_for_height(["full0"], 4)
    devnet.bandwidth("full0", 100_000)
    publish(devnet, "full0")
    assert BUNDLES <= len(devnet.list_messages("transactions", sender="full0")) <= 1.3 * BUNDLES


@pytest.mark.devnet(4, "feed:data", profile="public", time="virtual", seed=1)
def test_L6_validator_answers_repeated_requests_for_batches_once(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses: Counter[tuple[InterceptedNetwork, str, bytes]] = Counter()
    send = InterceptedNetwork.send

    def record(network: InterceptedNetwork, name: str, stream: StreamName, payload: bytes) -> bool:
        if peek_message_type(payload) is Batches:
            responses[network, name, payload] += 1
        return send(network, name, stream, payload)

    monkeypatch.setattr(InterceptedNetwork, "send", record)
    devnet.bandwidth("val3", 150_000)
    publish(devnet, "val3")
    assert set(responses.values()) == {1}

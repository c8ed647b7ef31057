"""`list_bundles` finds both kinds of bundle in every event that brings them to a node."""

from sequencer.protocol.chain.batch import encode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.host.events import (
    ItemsGossiped,
    ItemsSubmitted,
    L1EntriesFinalized,
    MessageReceived,
    TimerFired,
)
from sequencer.protocol.host.peer_messages import Batches, SyncResponse
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.extensions.inbox import ForcedItem, Freeze, InboxRange
from sequencer.testing.behaviours import list_bundles
from tests.support.core import evm, execution
from tests.support.core.checkers import make_batch
from tests.support.tools import needs_engine


def list_events(items):
    batch = make_batch(0, 1, payload=encode_payload(items))
    entries = (*(ForcedItem(bytes(20), item).to_bytes() for item in items), Freeze().to_bytes())
    return [
        ItemsSubmitted(1, items),
        ItemsGossiped(items),
        MessageReceived(0, batch),
        MessageReceived(0, Batches(lane=0, batches=(batch,))),
        MessageReceived(0, SyncResponse((FinalizedBlock(execution.GENESIS.header, None, (batch,)),), None)),
        L1EntriesFinalized(InboxRange(0, bytes(32), entries)),
    ]


def test_native_bundle_has_its_id_and_signers_and_a_malformed_item_is_left_out():
    chain = execution.EngineHarness()
    bundle = chain.make_bundle(Leg(1, execution.BOB, (), (Operation("set", ("kv/a", 1)),), None))
    for event in list_events((b"malformed", chain.check(bundle)[0])):
        (seen,) = list_bundles(event)
        assert (seen.id, seen.bundle, set(seen.signers)) == (bundle.id, bundle, {execution.ALICE, execution.BOB})


@needs_engine
def test_ethereum_transactions_have_their_ids_and_senders():
    chain = evm.EvmHarness()
    items = (chain.encode_bundle(chain.make(), chain.make(evm.CHAIN_B, evm.BOB)), evm.encode_plain(chain.make()))
    for event in list_events(items):
        bound, plain = list_bundles(event)
        assert (bound.id, bound.signers) == (chain.check_item(items[0]).id, (evm.ALICE, evm.BOB))
        assert (plain.id, plain.signers) == (plain.transactions[0].hash, (evm.ALICE,))


def test_other_events_have_no_bundles():
    assert list_bundles(TimerFired()) == []

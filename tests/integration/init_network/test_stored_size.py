"""On a network from `init`, a state goes to disk by its real size, whatever its quota counts (A28)."""

import os

from sequencer.execution.engine.baseline import BASELINE_KEY
from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.snapshot import iterate_omitted_states
from sequencer.execution.engine.startup import restore_engine
from sequencer.execution.engine.stored_size import make_stored_size_key, measure_state, read_stored_size
from sequencer.node.store.states import StateStore
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.extensions.secured_bundle import MAX_PART_BYTES, MAX_UPLOAD_BYTES
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES
from sequencer.testing.simulation.runtime.database import SimulatedDatabase
from tests.support.registration import EMBEDDED_CHAIN, NEW, OPTIMISTIC, OpenNetwork
from tests.support.tools import needs_engine

pytestmark = needs_engine


def sync(network: OpenNetwork) -> list[int]:
    """Continue from a snapshot as a new node does, and return the namespaces that it has put on disk."""
    engine = network.engine
    for namespace in engine.state.amended_genesis.state_quotas:
        counted = engine.state.latest.get_state(namespace).update(
            {BASELINE_KEY: None, make_stored_size_key(SYSTEM_NAMESPACE): None}
        )
        assert read_stored_size(engine.state.system.get, namespace) == measure_state(counted)
    data, states = capture_snapshot(engine.state).split(MAX_INLINE_STATE_BYTES)
    assert len(data) < MAX_INLINE_STATE_BYTES
    served = {state.root: state for _, state in states}
    store = StateStore(SimulatedDatabase())
    stored = []
    for namespace, root in iterate_omitted_states(data, engine.state.amended_genesis, store):
        store.save([(namespace, served[root])])
        stored.append(namespace)
    network.engine = restore_engine(engine.state.amended_genesis, data, engine.state.header, storage=store)
    return stored


def test_unfinished_uploads_put_the_system_state_on_disk_until_they_expire() -> None:
    network = OpenNetwork()
    network.register(OPTIMISTIC, EMBEDDED_CHAIN)
    network.certify_first_roots()
    network.run(network.send_gold(NEW, bytes(32)))
    assert sync(network) == []
    for name in ("alice", "bob", "carol", "dave"):
        key = network.keys[name]
        operations = (Operation("upload", (MAX_UPLOAD_BYTES, number * MAX_PART_BYTES)) for number in range(10))
        legs = (Leg(0, key.public_key, (), (part,), None, (os.urandom(MAX_PART_BYTES),)) for part in operations)
        assert set(network.run(*(network.bundle(key, leg) for leg in legs), step_ms=2_400)) == {"COMMIT"}
    assert network.engine.state.system.get_state_bytes(SYSTEM_NAMESPACE) < MAX_PART_BYTES
    assert sync(network) == [SYSTEM_NAMESPACE]
    network.run(closes=True)
    assert sync(network) == [SYSTEM_NAMESPACE] * 2  # The second version is the baseline of the claims.
    network.upgrade()
    assert sync(network) == [SYSTEM_NAMESPACE] * 2
    for _ in range(10_000):
        network.run(step_ms=60_000)
        if not network.engine.state.system.get("upload_deposits"):
            break
    network.run(closes=True)
    assert sync(network) == []

"""An executor reuses a speculative run exactly if the run would give the same result again."""

import gc
import tracemalloc
from collections.abc import Iterator
from unittest.mock import Mock, patch

import pytest

from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.state.state_tree import StateTree
from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.vm import run_cache
from sequencer.vm.extensions.ethereum.external import ExternalEvmVM
from sequencer.vm.interface import BlockContext
from sequencer.vm.versioned_journal import VersionedJournal
from tests.support.init_network import HONEST, InitNetwork
from tests.support.tools import needs_engine

pytestmark = needs_engine
LEFT = 1
ATTESTED = "--rollups=left:evm:executors=1"


@pytest.fixture
def runs() -> Iterator[Mock]:
    """Counts the runs of bundles on external EVM rollups."""
    with patch.object(ExternalEvmVM, "run_bundle", autospec=True, side_effect=ExternalEvmVM.run_bundle) as counting:
        yield counting


def wrap(network: InitNetwork, **changes: object) -> SignedBundle:
    return network.wrap(network.keys["alice"], network.transaction(LEFT, HONEST, **changes))


@pytest.mark.parametrize("rollups", [ATTESTED, f"{ATTESTED}:security=optimistic"])
@pytest.mark.parametrize(("nonce", "block_count"), [(0, 1), (7, 0)])
def test_decided_bundle_does_not_run_again_and_equals_a_fresh_run(
    runs: Mock, rollups: str, nonce: int, block_count: int
) -> None:
    speculating = InitNetwork(rollups, executes=[LEFT])
    bundle = wrap(speculating, nonce=nonce)
    speculating.run(bundle)
    (verdict,) = Speculation(speculating.engine, LEFT).predict(Mock())
    certificate = speculating.certify(verdict)
    speculating.run(certificate)
    assert runs.call_count == 1
    assert len(speculating.block.evm_blocks) == block_count

    replaying = InitNetwork(rollups, executes=[LEFT])
    replaying.run(bundle)
    replaying.run(certificate)
    assert runs.call_count == 2
    assert replaying.block == speculating.block
    assert replaying.engine.state.latest.get_state(LEFT).root == speculating.engine.state.latest.get_state(LEFT).root


def test_each_bundle_of_a_growing_chain_runs_once_on_the_state_of_its_predecessor(runs: Mock) -> None:
    network = InitNetwork(ATTESTED, executes=[LEFT])
    speculation = Speculation(network.engine, LEFT)
    for nonce in range(3):
        network.run(wrap(network, nonce=nonce))
        verdicts = speculation.predict(Mock())
    network.run(*map(network.certify, verdicts))
    assert len(network.block.evm_blocks) == runs.call_count == 3


def test_bundle_runs_again_on_another_state_or_at_another_time(runs: Mock) -> None:
    network = InitNetwork(ATTESTED, executes=[LEFT])
    bundle = wrap(network).bundle
    for time_ms in (1_000, 2_000):
        vm = network.engine.state.create_vms()[LEFT]
        assert vm.execute_leg(bundle, 0, (), BlockContext(1, time_ms)) == {}
        assert vm.execute_leg(bundle, 0, (), BlockContext(1, time_ms)) != {}
    assert runs.call_count == 4


def test_run_is_forgotten_once_its_state_has_another_source() -> None:
    cache = run_cache.RunCache[None]()
    execute = Mock()
    for source in (None, None, Mock()):
        cache.apply(VersionedJournal(StateTree(source=source)), "inputs", execute)
    assert execute.call_count == 2


def test_I11_cache_of_runs_stays_within_its_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_cache, "MAX_CACHE_BYTES", 200_000)
    network = InitNetwork(ATTESTED, executes=[LEFT])
    bundle = wrap(network).bundle
    tracemalloc.start()
    try:
        for height in range(100):
            assert network.engine.state.create_vms()[LEFT].execute_leg(bundle, 0, (), BlockContext(height, 0)) == {}
        gc.collect()
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used <= run_cache.MAX_CACHE_BYTES

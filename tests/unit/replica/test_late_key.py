"""A replica takes its seat when its key arrives within an epoch (K2)."""

from dataclasses import replace

import pytest

from sequencer.protocol.host.effects import UpdateMembership
from sequencer.protocol.host.events import KeysAdded
from sequencer.protocol.host.recovery import EMPTY_RECOVERY, RecoveredState
from sequencer.protocol.primitives import Instant
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import START_MS, TOKEN_SCHEME, make_genesis, make_signer
from tests.support.core.execution import make_child

NOW = Instant(0, START_MS)


def start(recovery: RecoveredState = EMPTY_RECOVERY) -> Replica:
    config = ReplicaConfig(make_genesis(), (PrivateKeys(make_signer(9)),), TOKEN_SCHEME.make_verifier())
    replica = Replica(config, recovery)
    replica.start(NOW)
    return replica


@pytest.mark.parametrize("height", [0, 2])
def test_K2_key_that_arrives_during_a_block_takes_the_seat_and_keeps_the_executed_state(height: int) -> None:
    replica = start()
    for _ in range(height):
        replica.engine.begin(make_child(replica.engine.state.header), [])
        replica.engine.complete()
    commitment = replica.engine.state.commitment
    replica.engine.begin(make_child(replica.engine.state.header), [])
    effects = replica.handle(KeysAdded(PrivateKeys(make_signer(1))), NOW)
    assert [each.membership.index for each in effects if isinstance(each, UpdateMembership)] == [1]
    assert (replica.get_statistics().role, replica.engine.state.commitment) == ("validator", commitment)
    assert not replica.engine.is_busy


def test_D1_key_that_arrives_late_does_not_sign_without_a_vote_log() -> None:
    replica = start(replace(EMPTY_RECOVERY, observer_reason="the vote log is missing"))
    replica.handle(KeysAdded(PrivateKeys(make_signer(1))), NOW)
    assert replica.get_statistics().role == "observer"


def test_E6c_key_that_arrives_for_an_epoch_below_that_of_the_vote_log_takes_no_seat() -> None:
    replica = start(replace(EMPTY_RECOVERY, vote_log_epoch=1))
    replica.handle(KeysAdded(PrivateKeys(make_signer(1))), NOW)
    assert replica.get_statistics().role == "full"

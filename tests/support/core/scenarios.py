"""Test this node's own choices with the scenarios in which the vectors are written.

A scenario plays the peers of a node, and its `expect` methods assert on the result of the latest step. With the fixture
`real_node`, those results are a real replica's. The specification's model still takes every step, because a scenario
asks it how to build the peers' next messages. Its own results are discarded, so it need not share the node's choices.

The descriptions in the vector files define the steps and results. The scenarios of replication can also use these:

- The input `observer` makes the node an observer (D1). With `late_keys`, a validator starts as a full node, and gets
  its keys in the step `add_keys`.
- The step `restart` can name a loss. With `without_blocks`, the node has only its vote log and does not notice that.
  With `without_keys`, it starts as with `late_keys`. With `without_alarm`, it has crashed just before storing its
  alarm. With `as_observer`, its vote log can be neither read nor written.
- The step `client` makes the execution client `ready`, `slow` or `failed`.
- While an executor waits for its rollup's state (A49c), the result `needs_state` has the lowest height and the required
  root. The step `rollup_state` supplies that state, or fails if it is None.
- With `if_requested`, only the peers send a message that the node has asked for the changes from that epoch on.
- With `final`, a list of [view, digest], the result `is_final` says whether the node's latest HELLO names one of them.
- The result `announced` has the finalized positions in the step's last HAVE.
"""

import json

import pytest

from sequencer.testing.conformance.handlers.replica import replication_steps, validator_steps
from sequencer_spec.generators.consensus import scenario as consensus
from sequencer_spec.generators.consensus.steps import Run as ConsensusRun
from sequencer_spec.generators.replication import scenario as replication
from sequencer_spec.generators.replication.steps import Run as ReplicationRun


def _copy(value):
    """Pass a value through JSON text, as an adapter would."""
    return json.loads(json.dumps(value))


class _ValidatorRun(ConsensusRun):
    def __init__(self, given):
        super().__init__(given)
        self._driver = validator_steps.ValidatorDriver(_copy(given))
        self.start = _copy(self._driver.step({"restart": True}))

    def step(self, step):
        super().step(step)
        return _copy(self._driver.step(_copy(step)))


class _ReplicationRun(ReplicationRun):
    def __init__(self, given):
        self._driver = replication_steps.ReplicationDriver(_copy(given))
        super().__init__(given)  # This takes the step of the startup.

    def step(self, step):
        super().step(step)
        return _copy(self._driver.step(_copy(step)))


def observe_real_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every scenario of a test observe a real replica."""
    monkeypatch.setattr(consensus, "Run", _ValidatorRun)
    monkeypatch.setattr(replication, "Run", _ReplicationRun)


def expect_proposal(scenario, *, parent_view, tips=()):
    """Check that the last step proposed a block on this parent view, whose cut has these tips and no other batches."""
    positions = [0] * len(scenario.root.cut)
    for batch in tips:
        positions[batch.header.lane] = batch.header.position
    (header,) = (message["header"] for message in scenario.result.get("sent", ()) if message["type"] == "proposal")
    assert (header["parent_view"], header["positions"]) == (parent_view, positions)

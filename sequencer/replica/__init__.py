"""The deterministic state machine of a node, which maps events to effects and performs no I/O.

The production node and the simulator drive the same `Replica`.

* `replica` is the entry point and dispatches each event to a component.
* `step_loop` then runs the components to a fixed point and collects their effects.
* `config`, `recovery` and `components` build the replica from its stored state.
* `item_checks` and `pipeline` validate and execute finalized blocks.
* `epoch_end` decides when the replica rebuilds its components for the next epoch.
* `snapshot_installer` switches to a snapshot downloaded from peers.
* `statistics` reports status, counters and table sizes.
"""

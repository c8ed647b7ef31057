"""The deterministic state machine of a node, which maps events to effects and performs no I/O.

The production node and the simulator drive the same `replica.Replica`. It passes each event to a component, and
`step_loop` then runs the components until none has anything left to do. `services` holds the components that are built
once, and `epoch_components` those that are rebuilt for each committee. `recovery` restores the stored state, and
`pipeline` executes finalized blocks. `needed_blocks` finds the blocks that executors still need, which neither pruning
nor state sync may discard.

`signing_guard` decides whether a validator may sign. An *observer* is a validator that has lost the record of its votes
and therefore does not. A node also stops signing when it raises the *alarm*, having detected a safety violation.

A *relayed* item is one that no client submits: an executor certificate, an accusation or a certified range of the L1
inbox. Every validator can build these items, so the leader adds them to its own block, in `leader_relay`. A chain
*carries* the items in its unexecuted batches.

executors       signs and collects the verdicts of external rollups
certification   collects signatures on results, and evidence
links           works around missing connections between validators
sync            catches up with peers
extensions      holds the components that only an extension needs
"""

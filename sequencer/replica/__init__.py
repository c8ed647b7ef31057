"""The deterministic state machine of a node, which maps events to effects and performs no I/O.

The production node and the simulator drive the same `replica.Replica`. It passes each event to a component, and
`step_loop` then runs the components until none has anything left to do. `services` holds the components that are built
once, and `epoch_components` those that are rebuilt for each committee. `recovery` restores the stored state, and
`pipeline` executes finalized blocks.

`signing_guard` decides whether a validator may sign. An *observer* is a validator that has lost the record of its votes
and therefore does not. A node also stops signing when it raises the *alarm*, having detected a safety violation.

certification   collects signatures on results, evidence and decryption shares
attestation     signs and collects the verdicts of external rollups
relays          puts items that no client submits into the log
links           works around missing connections between validators
sync            catches up with peers
"""

"""The load generator behind `sequencer load` and `sequencer bench`.

`traffic` signs transactions, `generator` sends them on schedule and `tracker` checks and counts their outcomes. `mixed`
is the traffic and the atomicity check of `sequencer load`, which ends by asking `alarms` for broken nodes.
"""

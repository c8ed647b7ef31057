"""The event loop of a node.

`driver` passes events to the replica and performs its effects. `effect_queue` holds each effect until the writes before
it are durable, `group_commit` performs those writes, and `publisher` then delivers the effect.
`item_checker` decodes items and verifies their signatures, and
`load` tells the replica how busy the loop is. `transaction_journal` records the transactions that are in no batch yet.
"""

"""A deterministic model of one validator, with one function per rule of ordering.

Start with `state`, which is what a validator knows, and `events`, whose function `act` lists all that it does. The
other modules follow the sections of the document: `proposals` (P), `votes` (V), `certificates` (C), `forwarding` and
`links` (F), `timers` (T), `delivery` (O) and `rollback` (D3).

The model omits pruning, and it stays in epoch 0. The package `replication` models sync and the change of epochs.
"""

"""A deterministic model of one validator, with one function per rule of ordering.md.

The modules follow the sections of that document: `proposals` (P), `votes` (V), `certificates` (C), `forwarding` (F),
`timers` (T), `delivery` (O) and `rollback` (D3). They work on `state`, and `events` calls them. The model omits
pruning, and it stays in epoch 0. The package `replication` models sync and the change of epochs.
"""

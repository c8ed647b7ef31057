"""Inject faults into a devnet, without root privileges or containers.

    Devnet or `sequencer fault` -> control server -> controller -> signals, or a node's stdin -> injector

`controller` runs in the supervisor and holds the active faults. `injector`, `links` and `answers` run in each node
that the supervisor started. Other nodes never load this package.
"""

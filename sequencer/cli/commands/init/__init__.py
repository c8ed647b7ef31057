"""The `init` command, which creates a new network, or a full node or candidate validator for an existing one.

Each node gets a home: a directory with its keys, its settings and a copy of the genesis. Start reading at
`modes.run_init`.
"""

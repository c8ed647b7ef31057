"""Run an external rollup on an *execution client*, a program that holds its state (A37, A38).

An *adapter* lets one kind of client report its head, try a block and commit a block. `execution_client` performs the
replica's calls with any adapter. `block_store` keeps the final blocks, from which a client is rebuilt, and
`block_transfer` downloads them from other executors. `client_process` runs a client whose operator runs none. The
adapters are `geth` and `remote`, and `runner` assembles these parts.
"""

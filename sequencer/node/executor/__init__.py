"""Run an external rollup on an *execution client*, an Ethereum node in another process (specs/execution-clients.md).

`geth` has the JSON-RPC methods of that client, and `execution_client` performs the replica's calls with them.
`payloads` keeps the sealed blocks, from which a client is rebuilt. `geth_runner` assembles these parts, and starts
geth if the operator runs none.
"""

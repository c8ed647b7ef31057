"""Ethereum JSON-RPC for every Ethereum rollup, at `/evm/<name>` (`specs/node/eth-rpc.md`).

service      assembles the endpoints, and routes bundles
endpoint     the method table of one rollup
sources/     hide who executes a rollup: this node, its execution client, or another node
gateway/     puts transactions for external rollups into wrappers
pool         the transactions that wait for a block
chain_methods  the methods that need a rollup's state in this program
websocket    calls and subscriptions on a WebSocket
queries      accounts, blocks, transactions and receipts
fees         suggested and past fees
submission   sends transactions and bundles, and reports on bundles
receipts     explains a receipt, and waits for one
txpool       shows the pool
logs         searches for logs
filters      polled filters, and the cursors that subscriptions share with them
calls        runs unsigned transactions and estimates their gas
access_lists lists the state that a transaction uses
completion   chooses a transaction's missing nonce, gas and fees
overrides    changes the state and the block that a call sees
simulation/  runs bundles and hypothetical blocks
tracing/     traces calls and replays blocks
development/ the methods that only a development network serves
scheduling   runs the EVM in slices, within a client's CPU budget
objects      the JSON form of blocks, transactions, receipts and logs
chain        resolves block numbers, tags and hashes
backend      the interface through which all of these query the node
"""

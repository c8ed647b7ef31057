"""Ethereum JSON-RPC for the embedded EVM rollups, at `/evm/<name>` (`specs/eth-rpc.md`).

endpoint          the method table of one rollup
websocket         calls and subscriptions on a WebSocket
queries           accounts, blocks, transactions and receipts
fees              suggested and past fees
submission        sends transactions and bundles, and reports on bundles
calls             runs unsigned transactions and estimates their gas
completion        chooses a transaction's missing nonce, gas and fees
access_lists      lists the state that a transaction uses
overrides         changes the state and the block that a call sees
receipts          explains a receipt, and waits for one
txpool            shows the mempool
block_simulation  runs calls in hypothetical blocks
simulation        runs bundles without submitting them
development       the methods that only a development network serves
controls          its snapshots, clock, mining and state edits
wallet            its unlocked and impersonated accounts
debug_traces      traces in geth's format
parity_traces     traces in Parity's format
otterscan         blocks and transactions in Otterscan's format
address_search    finds the transactions of an address, for Otterscan
tracing           replays blocks and bounds the size of traces
scheduling        runs the EVM in slices, within a client's CPU budget
logs              searches for logs
filters           polled filters, and the cursors that subscriptions share with them
objects           the JSON form of blocks, transactions, receipts and logs
chain             resolves block numbers, tags and hashes
backend           the interface through which all of these query the node
"""

"""Where an endpoint gets a rollup's chain from.

interface   what filters, subscriptions and gateways need from every source
local       the engine and the store of this node
batching    concurrent reads from another server in one request
forwarded   another server: the parts that the next two share
geth        the execution client of this executor
relay       an executor of the rollup, whose URL is in `rpc.executors`
"""

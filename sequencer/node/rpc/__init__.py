"""A node's API: JSON-RPC, WebSockets, server-sent events, health and metrics (specs/extensions/rpc.md).

`server.serve_rpc` is the entry point. After `sequencer.node.http` has accepted a call, it passes through these modules:

application   routes HTTP requests
client_queries passes users' queries to the client of a client rollup
request_slots limits the concurrent requests, separately for each external rollup
dispatch      decodes parameters into the structs of `sequencer.api`
entry_pages   divides the listing of a state into pages
stale_reads   refuses calls while the node is behind
methods/      the handlers
eth/          the Ethereum methods of embedded EVM rollups
dashboard/    the start page and the dashboard
backend       the interface through which handlers query the node, which `node_backend` implements

For the two WebSocket routes, `bulk_submission` and `block_feed` connect `application` to `backend`. Clients that read
the same block share the work through `shared_results`.
"""

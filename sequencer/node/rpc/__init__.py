"""A node's HTTP server: JSON-RPC, WebSockets, server-sent events, health and metrics (`specs/rpc.md`).

`server.serve_rpc` is the entry point. A call passes through these modules in order:

connections   serves HTTP on TCP connections, and charges their work to the `cpu_budget`
guard         identifies the client and rejects cross-site requests
application   routes HTTP requests and applies the `limits`
jsonrpc       handles the JSON-RPC framing, for any method table
dispatch      decodes parameters into the structs of `sequencer.api`
methods/      the handlers
eth/          the Ethereum methods of embedded EVM rollups
dashboard/    the start page and the dashboard
backend       the interface through which handlers query the node

For the two WebSocket routes, `bulk_submission` and `block_feed` connect `application` to `backend`.
`json_server` serves JSON-RPC for programs other than a node.
"""

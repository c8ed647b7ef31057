"""A node's HTTP server: JSON-RPC, WebSockets, server-sent events, health and metrics (`specs/rpc.md`).

`server.serve_rpc` is the entry point. A call passes through these modules in order:

connections   accepts TCP connections and enforces their deadlines
guard         rejects cross-site requests
application   routes HTTP requests and applies the `limits`
dispatch      decodes JSON-RPC calls into the structs of `sequencer.api`
methods/      the handlers
backend       the interface through which handlers query the node

For the two WebSocket routes, `bulk_submission` and `block_feed` take the place of `dispatch` and `methods/`.
"""

"""The types of the JSON-RPC API (`specs/rpc.md`), shared by the server (`rpc`) and the client (`sdk`).

methods       each method's name, parameter struct and result type
results       results and server-sent events
transactions  the two JSON forms of a transaction
erc7796       translation of ERC-7796 conditional options into leg conditions
errors        error codes and their data
openrpc       the OpenRPC document, which is generated from these types
encoding      strict JSON parsing, scalar field types, and conversion between JSON and structs
"""

"""What nodes and their clients share: the types of the JSON-RPC API, contracts and file formats.

methods, results     each method's name, parameters and result
ethereum, erc7796    the same for the Ethereum methods, and their conditional options
transactions         the two JSON forms of a transaction
stream, websocket    the binary messages of the WebSocket routes, and their transport
http_messages        the parser of HTTP requests and responses, with its limits
min_height           the query parameter that keeps a client's reads from going back in time
errors, encoding     error codes, and strict conversion between JSON and structs
openrpc, schemas     the OpenRPC document, which is generated from these types
contracts            the Solidity contracts
key_spelling         the stored spelling of the state keys that users type
user_files           the one reader of users' files and standard input
durable_files        writes that survive a power cut
genesis_file, keys   the files that hold a genesis and private keys
keyring              the user's named keys
plain_values         the quick conversion of an option's plain value
usage                the error for a wrong option, and the options that mean the same everywhere
l1_urls              lists of L1 endpoints, and how to keep their secrets out of messages
"""

"""The adapter of an unmodified geth (A37, A38).

adapter      tries and commits blocks
checkpoints  turns the effects of transactions into state overrides
checks       refuses a geth with the wrong version, genesis or flags
connection   geth's two JSON-RPC ports
contents     turns wrappers into valid transactions, and judges bundles by their receipts
genesis      the first block
open_block   simulates the block above the head, for verdicts and for users
payload      a block in the format of the Engine API
process      starts geth if the operator runs none
"""

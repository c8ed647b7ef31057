"""The methods that trace calls and included transactions.

debug_traces    traces in geth's format
parity_traces   traces in Parity's format
otterscan       blocks and transactions in Otterscan's format
address_search  finds the transactions of an address, for Otterscan
recorder        replays blocks and bounds the size of traces
chain_view      reduces the trace of a cross-chain transaction to one chain
crossings       finds the chain of each frame
remote_state    the state that a system transaction read and changed
"""

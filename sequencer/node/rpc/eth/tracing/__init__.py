"""The methods that trace calls and included transactions.

debug_traces    traces in geth's format
parity_traces   traces in Parity's format
otterscan       blocks and transactions in Otterscan's format
address_search  finds the transactions of an address, for Otterscan
recorder        replays blocks and bounds the size of traces
crossings       names the chain of each frame
"""

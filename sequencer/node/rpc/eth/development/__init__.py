"""The methods that only a development network serves.

methods         their table, under the names of anvil and Hardhat
controls        snapshots, the clock, mining and state edits
control_sender  puts a control into the log
miner           decides when a transaction runs, and builds the pending blocks
waiting_list    holds the transactions that cannot run yet
pool            shows those to clients
wallet          unlocked and impersonated accounts
"""

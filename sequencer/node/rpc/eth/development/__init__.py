"""The methods that only a development network serves.

methods   their table, under the names of anvil and Hardhat
controls  snapshots, the clock, mining and state edits
wallet    unlocked and impersonated accounts
"""

"""The methods that run transactions and bundles without submitting them.

calls         runs unsigned transactions and estimates their gas
completion    chooses a transaction's missing nonce, gas and fees
access_lists  lists the state that a transaction uses
overrides     changes the state and the block that a call sees
blocks        runs calls in hypothetical blocks
bundles       runs bundles and estimates the gas of their legs
"""

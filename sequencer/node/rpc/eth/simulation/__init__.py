"""The methods that run transactions and bundles without submitting them.

completion    chooses a transaction's missing nonce, gas and fees
access_lists  lists the state that a transaction uses
blocks        runs calls in hypothetical blocks
bundles       runs bundles and estimates the gas of their legs
"""

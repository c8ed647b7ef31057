"""The library behind the example `channel`. See examples/README.md.

A *channel* holds the deposits of two *parties*. A *state* divides them, and has a *version* by which a later state
replaces an earlier one. A *watchtower* sends the latest state to the contract if a party tries to close with an older
one. Chains are EIP-155 ids, amounts are in the token's base units, and pairs are in the order of the parties.
"""

"""Support code for the fault-injection scenarios in scripts/fault_injection.

`cluster` runs a devnet and kills its nodes, `bit_rot` corrupts their files, and `wallet` sends transactions.
`decisions`, `state_audit` and `vote_audit` examine the results, and `report` prints them. See
docs/guides/fault-injection.md.
"""

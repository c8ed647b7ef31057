"""The executable form of evm.md and wrappers.md.

The modules are `items` (A31, A32, A46), `rollup` (A33), `budgets` (A34) and `wrappers` (A36, A47).
ethereum/execution-specs specifies the EVM itself, so `transactions` is given the result of any code that a
transaction runs.
"""

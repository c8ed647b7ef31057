"""The executable form of evm.md, wrappers.md and geth's part of execution-clients.md.

The modules are `items` (A31, A32, A46), `rollup` (A33), `forks` (A56), `development` and `snapshots` (A43, A44),
`wrappers` (A36, A47) and `geth_contents` (A38). ethereum/execution-specs specifies the EVM itself, so `transactions`
is given the result of any code that a transaction runs.
"""

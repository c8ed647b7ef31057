"""The benchmark behind `sequencer bench`. docs/guides/benchmarking.md describes its method.

`network` starts validators and measures them under one of the `workloads`. `sweep` searches for the peak rate, and
`chart` draws the result. `erc20` is the workload of Ethereum transactions, and `bare_vm` its baseline.
`hostile_programs` has the most expensive EVM programs, and `slices` measures them.
"""

"""The benchmark behind `sequencer bench`. docs/guides/benchmarking.md describes its method.

`network` starts validators and measures them under one of the `workloads`. `sweep` searches for the peak rate, and
`chart` draws the result. `erc20` is the workload of Ethereum transactions, and `bare_vm` its baseline.
`external` has the workloads of external rollups, `failures` chooses which of their bundles fail, and `idle_rollups`
adds rollups without load. `encryption` compares encrypted with plain transfers, and `interpreter` names the Python.
"""

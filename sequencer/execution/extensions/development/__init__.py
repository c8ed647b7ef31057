"""The rules that a development genesis adds to the EVM rollups (A43, A44).

The *clock* gives the timestamps of EVM blocks. It runs at the speed of the sequencer's time, and test controls move it.
A *snapshot* in this package is a point to which `evm_revert` returns. It is unrelated to the snapshots of state sync.
Everything is kept in the system state, so that all validators agree on it and it survives a restart.
"""

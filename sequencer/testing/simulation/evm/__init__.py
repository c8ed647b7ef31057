"""EVM rollups in the simulator: their genesis, clients and checkers.

The embedded ones form a call group. The only code is that of `sequencer_spec.generators.evm_programs`, which defines
*markers*.
"""

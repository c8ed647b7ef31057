"""Embedded EVM rollups in the simulator: their genesis, clients, reference model and checkers.

The rollups form a call group, and their only code is that of `sequencer_spec.evm_programs`, which defines *markers*.
"""

"""Embedded EVM rollups in the simulator: their genesis, clients, reference model and checkers.

A *marker* is a storage slot that only one leg writes, so that the state shows whether that leg took effect.
"""

"""The VM of embedded EVM rollups (A33).

Only the subpackage `pyevm` imports py-evm. That takes about a second, so `make_evm_factory` loads it on demand.
"""

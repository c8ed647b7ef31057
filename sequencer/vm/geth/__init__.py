"""The VM `geth`, whose transactions an Ethereum execution client runs in another process (A38).

* `blocks` assigns the rollup's wrappers to blocks. This follows from the log alone.
* `contents` turns a block's wrappers into valid transactions, and judges a bundle by their receipts.
* `vm` connects both to the engine.
"""

"""The VM of a rollup whose transactions an execution client runs in another process (A38).

* `blocks` assigns the rollup's bundles to blocks. This follows from the log alone.
* `vm` connects that rule and the client's verdicts to the engine.
"""

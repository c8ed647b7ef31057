"""Block-level execution. Start at `engine.ExecutionEngine`.

engine             executes blocks, with `block_run` and `working_state`
startup            creates an engine from the genesis or from a snapshot
executed_state     holds the results of the finished blocks for all readers
capture            makes snapshots of those results
admission_checks   tells the mempool whether the next block would admit an item
predictor          predicts the effect of a bundle or a certificate
"""

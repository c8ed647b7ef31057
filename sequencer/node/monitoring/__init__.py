"""Tell an operator how a node is doing, through its health checks, its log and its metrics.

health           decides whether the node is in step with the chain
lag              decides whether the node is behind, so that it must not present its state as current
seat             explains why a validator or an executor does not sign
abstention_log   explains why a validator has not voted for a block
rollup_status    describes how far each rollup has got
rollup_health    warns about the executors of external rollups
state_usage      warns about states that approach their quotas
logs             writes the log
metrics          exports the state of the components to Prometheus
queue_metrics    exports the counts that reveal a leak
"""

"""Check execution on the random logs of `sequencer_spec.draws`, without consensus or networking.

`sequencer conformance --random` compares one node with the executable specification on such logs. This package also
checks invariants on the specification's own state, which finds a fault that both implementations share, and runs
engines that execute different rollups. The entry point is `runner.check_log`.
"""

"""Run a whole network deterministically from a seed, inject faults, and check the protocol's invariants.

The simulator runs real replicas in one thread. Time is virtual, the network and disks are simulated, and keyed hashes
replace Ed25519 signatures. A seed and a set of options determine every action of a run. A *feature* is an optional part
of a seed's network, such as epochs or an L1, and a *campaign* runs a range of seeds.

Start at `simulator`, which assembles and runs one seed, and `runner`, which runs a campaign. A run has these parts:

    options, features, genesis, allocation    what a seed's network consists of
    runtime, vms                              the simulated machine, and the VMs of its nodes
    faults, connected_quorum                  what goes wrong, and what is repaired so that progress is owed
    byzantine, behaviour_registry             the Byzantine validators
    users, workload, senders, client          the traffic
    checkers, paths, reference                the invariants, and the executable specification as their oracle
    trace, refusals                           what a run records
    failures, report, summary                 what a failed seed and a campaign tell their reader

The users and checkers of the features are in `executors`, `operators`, `encryption`, `evm`, `vault_program`,
`optimistic`, `validity`, `l1` and `ledgers`.

`mutants` tests the checkers with deliberate bugs. Where random seeds miss a bug, it uses the scripted runs of
`scenarios` or the random logs of `log_fuzzer`. `latency` measures the network of `fault_free` for `simulate --latency`.
"""

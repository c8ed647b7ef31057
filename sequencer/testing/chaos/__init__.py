"""The command `sequencer chaos`, which adds audits and operators' procedures to a `Checker` and random faults.

`runner` starts a devnet of its own, and extends the loop of `sequencer.testing.random_faults`.

After each episode, `reconnection` bounds the time to restore connections, `service_audit` checks the nodes' health and
streams, and `client_audits` runs the other audits. Among those, `read_audit` asks the questions that `native_reads` and
`ethereum_reads` draw from the blocks. Meanwhile `round_trip_audit` and `contract_workload` send transactions whose
outcomes they have predicted.

In virtual time, `procedures` does what operators do, `large_states` pads the genesis, and `node_audit` reads the nodes'
counters and files. Without upgrades, each start of a node also draws small limits, which it writes to its `node.log`.
The full node is then an archive node, and the others prune early. The Ethereum audits do not cover `geth`.
"""

"""Check a devnet's guarantees while faults are injected. See docs/guides/fault-injection.md.

`checker` sends the bundles of `workload` and verifies `sequencer.testing.invariants`. For `sequencer chaos`, `runner`
injects the faults of `schedule`, and `explanation` reports the result. `vote_audit` searches the nodes' files for
equivocation, and `committees` follows the validator set. With an L1, `bridge_workload` uses the bridge, and
`settlement` compares the contract with the network.

After each episode, `reconnection` bounds the time to restore connections, `service_audit` compares the nodes' answers,
and `client_audits` runs the audits of states, outcomes, Ethereum blocks, filters, the SDK's stream and its submissions.
"""

"""The commands that drive `sequencer.testing`: the devnet, faults, workloads, the simulator and conformance."""

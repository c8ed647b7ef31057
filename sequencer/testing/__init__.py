"""Tools for testing this node, other implementations and applications. A production node imports none of them.

devnet        a local network of real processes, with injected faults
chaos         checks a devnet's guarantees under random faults
load, bench   generate traffic and measure it
simulation    runs many replicas deterministically in virtual time
byzantine     faulty behaviours for both devnets and the simulator
reports       explain a failed run of any of these tools
conformance   runs the specification's vectors and checks a running node

`simulated_proofs` replaces the prover and the verifier of validity proofs in simulations and vectors.
"""

"""Deterministic simulation of a whole network, with fault injection and invariant checking.

The simulator runs real replicas in one thread. Time is virtual, the network and disks are simulated, and keyed hashes
replace Ed25519 signatures. A seed and a set of options determine every action of a run.

Start at `simulator.py`, which assembles one run, and `runner.py`, which runs many seeds.
"""

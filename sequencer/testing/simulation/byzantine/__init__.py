"""Byzantine validators for the simulator.

`node` hosts the behaviours of `sequencer.testing.byzantine`, `adversary` exposes their actions to the checkers, and
`registry` assigns behaviours to validators. `twins` and `slow_reader` are behaviours that need a simulated disk or
network. `paying_attacker` is a hostile client.
"""

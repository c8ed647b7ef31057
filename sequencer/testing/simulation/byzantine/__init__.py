"""Byzantine validators for the simulator.

`node` hosts the behaviours of `sequencer.testing.byzantine`, and `adversary` exposes their actions to the checkers.
`twins` and `slow_reader` are behaviours that need a simulated disk or network. `paying_attacker` is a hostile client.
"""

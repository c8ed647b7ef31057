"""Process, disk, clock and network faults for the simulator.

`fault` defines the types, `roles` chooses the faulty validators, `plan` draws the faults of a seed, and `injector`
applies them during the run. Each other module defines one family of fault kinds.
"""

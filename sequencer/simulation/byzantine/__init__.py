"""Byzantine validators for the simulator.

A Byzantine validator runs an unmodified replica whose inputs and outputs pass through one or more behaviours. A
behaviour can drop, alter or invent messages. It can sign only with the validator's own key, and it cannot impersonate a
peer because connections are authenticated.

`behaviour` defines the base classes, `adversary` holds the state that Byzantine validators share, and `registry`
assigns behaviours to them. Every other module is one behaviour, named as in `sequencer simulate --behaviours`.
"""

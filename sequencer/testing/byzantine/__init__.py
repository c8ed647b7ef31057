"""Byzantine behaviours of validators and executors, which run both in the simulator and in a devnet's processes.

A Byzantine node runs an unmodified replica whose inputs and outputs pass through one or more behaviours. A behaviour
can drop, alter or invent messages. It can sign only with the node's own key, and it cannot impersonate a peer because
connections are authenticated.

`behaviour` defines the base classes, and `host` defines what they need from the node that runs them. `core` is the host
of a real node, and `registry` lists the behaviours. `executors` defines those of executors, and the other modules
those of validators.
"""

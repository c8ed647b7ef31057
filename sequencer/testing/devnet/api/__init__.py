"""The class `Devnet`, with which a script starts a devnet, queries its nodes and injects faults into them.

Nodes are addressed by name, such as "val0". A node's home is the directory with its keys, settings and data.

Each job of the class is a base class in a module of its own:

    queries   looks up nodes, and calls them and the control server
    reports   explains a failure, and keeps its files
    waits     waits for nodes to advance
    faults    injects and heals faults
    changes   adds nodes, changes the committee and upgrades the network
    verdict   says what a passing run has tested
    devnet    starts and stops the network
"""

from sequencer.testing.devnet.api.devnet import Devnet

__all__ = ["Devnet"]

"""What executing a block produces, and the proofs that nodes build from it. `sequencer.protocol.light` verifies them.

A *receipt* proves an item's outcome. A *claim* is one holder's share of an asset at the end of an epoch.
"""

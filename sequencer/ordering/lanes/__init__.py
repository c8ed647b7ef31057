"""Batch dissemination in per-validator lanes, following Autobahn (specs/ordering.md, L1-L9).

Each validator owns a lane, a hash chain of signed batches that it pushes to all peers. Peers persist the batches and
acknowledge them to everyone with HAVE messages. Consensus then only has to agree on a cut, which is one tip (position
and digest) per lane. A lane's finalized tip is its floor.

Start with `lanes.Lanes`, which the replica drives. `own_lane` creates and pushes batches, `receiver` validates incoming
ones, and `tips` selects the batches that a leader proposes.
"""

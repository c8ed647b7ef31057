"""Batch dissemination in per-validator lanes, following Autobahn (specs/core/lanes.md).

A *lane* is one validator's hash chain of signed batches. Its owner *pushes* each batch to all peers without being
asked. Peers persist the batches and announce them to everyone with *HAVE* messages, so consensus only has to agree on
how far each lane is ordered.

- A *lane tip* is the position and digest of a batch, and stands for the lane up to there. A *cut* has one per lane.
- A lane's *floor* is its highest finalized batch, and the *window* limits how far the lane may grow above the floor.
- The range (floor, tip] means the batches above `floor`, up to and including `tip`.
- A batch is *supported* once a quorum has announced it, and *weakly held* once a weak quorum has.
- A *lane fork* arises if an owner signs two batches for one position. Correct leaders then *freeze* the lane, which
  means that they no longer advance it.

Start with `lanes.Lanes`, which the replica drives. `own_lane` creates and pushes batches, `receiver` validates incoming
ones, `have_schedule` announces them, and `tips` selects the batches that a leader proposes.
"""

"""Batch dissemination in per-validator lanes, following Autobahn (specs/ordering.md).

Each validator pushes the batches of its lane to all peers. Peers persist the batches and acknowledge them to everyone
with HAVE messages, so consensus only has to agree on a cut. A lane's *floor* is its highest finalized batch, and the
*window* limits how far the lane may grow above the floor.

Start with `lanes.Lanes`, which the replica drives. `own_lane` creates and pushes batches, `receiver` validates incoming
ones, `have_schedule` announces them, and `tips` selects the batches that a leader proposes.
"""

"""What validators collect from each other besides the votes of consensus.

`certifier` collects signatures on commitments, and `epoch_end` combines them into the proof that an epoch has ended.
`evidence_pool` collects evidence of misbehaviour.
"""

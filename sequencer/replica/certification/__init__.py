"""What validators collect from each other besides the votes of consensus.

`certifier` collects signatures on commitments, and `l1_certifier` those for the L1 contract. `epoch_end` combines them
into the proof that an epoch has ended. `share_exchange` collects decryption shares, and `evidence_pool` evidence.
"""

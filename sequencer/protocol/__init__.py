"""The objects that nodes sign, hash and exchange, with their decoding and verification (specs/core/objects.md).

A *rollup* is a chain with its own state and VM. Every node executes an *embedded* rollup. An *external* rollup is
executed only by dedicated nodes, its *executors*. A *namespace* is the number of a rollup, or 0 for the system state,
which holds fees and stakes. The *validators* of an *epoch* form its *committee*. A *quorum* of them has more than two
thirds of the voting power, and a *weak quorum* has enough to include a correct validator. A *client* is a program that
calls a node's API. *The L1* is the Ethereum chain on which a network settles.

items             the entries of the log, such as bundles
chain             the genesis, and the batches, blocks and votes that order items
results           what executing a block produces, and proofs of it
light             the verification of those proofs
host              the inputs and outputs of the replica
state             Merkle trees of keys and values
codec             the canonical encoding
directories       the user's directories
crypto            hashes, signatures and threshold encryption

Three packages belong to extensions. They share no folder, because `items` uses the first and the others use `items`.

ethereum          Ethereum's formats
secured_rollups   the assertions, fraud proofs and uploads of secured rollups
validity_proofs   the statements and verification of validity proofs
"""

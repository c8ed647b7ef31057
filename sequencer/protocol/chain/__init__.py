"""The genesis, and the signed objects with which validators order items and certify the results.

A *batch* is a signed list of items, and a *lane* is one validator's hash chain of batches. A *lane tip* is the position
and digest of one batch. A block's *cut* holds the last ordered tip of each lane. In each *view*, validators vote to
*notarize* (accept) a block, to *finalize* it, or to *nullify* (skip) the view.

A *commitment* holds the Merkle roots that result from executing a block. A *signed height* is a height whose commitment
the validators sign. *Evidence* proves that a validator is faulty.

An *extension* is an optional part of the protocol, and a *core network* has none.
"""

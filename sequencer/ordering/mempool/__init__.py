"""The pool of client transactions that a node holds from admission until execution.

Each payer has several *nonce keys*, which are independent series of sequence numbers. The mempool queues transactions
by nonce key, and passes them on in sequence order: to this validator's lane, or to gossip if the node has no lane.

A transaction has one `EntryState`, and `Mempool._promote` moves it to the right as far as it can go:

                                          +---------------- active -----------------+
           its gap          every pacer   |       its turn          the batch       |  a block uses
           is filled        admits it     |       has come          is on disk      |  its number
    GAPPED --------> PARKED --------------> READY -------> IN_LANE --------> BATCHED -------------> REMOVED
       ^               ^                  |  | ^              |                 |   |
       +---------------+---------------------+ +--------------+-----------------+   |
         a predecessor is dropped,        |      a block orders it without effect,  |
         or a pacer must check it again   |      or the epoch ends                  |
                                          +-----------------------------------------+

* A *gapped* transaction follows a missing sequence number. It may never pay a fee, so such transactions get little
  room.
* A *parked* one has all its predecessors, and waits for a *pacer*. Each pacer guards one kind of capacity: decryption,
  gas, executors or the admission window.
* The *active* ones are the work that the node has taken on. The pacers keep them few enough to finish quickly.
* A transaction is *held* until it enters the lane. In any state, it is also removed if another lane orders it, or if it
  expires, is replaced or is evicted.

**Example.** Alice's next sequence number is 5, and she sends 6 first. It is gapped. When 5 arrives, both become ready
and enter the lane, in that order. If the window has room for only one, 6 stays parked until a block has executed 5
and that block is certified.

* `screening` and `window` decide which encoded items are worth decoding.
* `mempool` handles the replica's events. `limits`, `replacement` and `delegation` say what it refuses.
* `entry` describes one transaction, and `sequence_queue` those of one nonce key. `queues` changes their states.
* `pacers` decides when a parked transaction is ready.
* `handover` passes ready transactions to the lane, and `gossip_schedule` decides when to publish them.
* `responses` and `tables` hold waiting requests, timers, fee reservations and records of dropped transactions.
* `invariants` states how all cursors, totals and waiting lists follow from the entries, and checks that.
"""

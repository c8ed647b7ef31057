"""The pool of client transactions that a node holds from admission until execution.

Each payer has several *nonce keys*, which are independent series of sequence numbers. The mempool queues transactions
by nonce key, and passes them on in sequence order: to this validator's lane, or to gossip if the node has no lane.

A transaction has a `Readiness`, which says what it waits for, and an `EntryStage`, which says how far it has come:

    stage:       HELD ........................................... IN_LANE ...... BATCHED
    readiness:   GAPPED ------> PARKED ------> BACKLOG ---------> BACKLOG -----> BACKLOG -----> executed
                         its gap        there is       its turn           the batch
                         is filled      capacity       has come           is on disk

* A *gapped* transaction follows a missing sequence number. It may never pay a fee, so such transactions get little
  room.
* A *parked* one has all its predecessors. It waits for the admission window, for gas, for decryption or for a slot.
* The *backlog* is the work that the node has taken on. The admission windows keep it small enough to finish quickly.

A new transaction starts as far to the right as it can. It moves back if a predecessor is dropped, or if a block orders
it without using its sequence number. It leaves when that number is used, or when it expires, is replaced or is evicted.

**Example.** Alice's next sequence number is 5, and she sends 6 first. It is gapped. When 5 arrives, both enter the
backlog and the lane, in that order. If the window has room for only one, 6 stays parked until a block has executed 5
and that block is certified.

* `screening` and `window` decide which encoded items are worth decoding.
* `mempool` admits decoded transactions and passes them to the lane. `gossip` decides when to publish them.
* `entry` describes one transaction, and `queues` orders them and enforces the limits on size and age.
* `gas_pacing`, `decryption_pacing` and `slot_pacing` release parked transactions as fast as blocks can take them.
* `responses` and `tables` hold waiting requests, timers, fee reservations and records of dropped transactions.
* `invariants` states how all cursors, totals and waiting lists follow from the entries, and checks that.
"""

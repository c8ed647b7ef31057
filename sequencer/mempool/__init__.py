"""The pool of client transactions that a node holds from admission until execution. Start with `mempool.Mempool`."""

"""Memory exhaustion attacks that check the bounds on a replica's in-memory tables (I11).

A flood tries to fill some tables of one validator. No table may exceed its bound. The targeted tables must also come
close to their bounds, which shows that the bound is the reason that they stopped growing. Tables that a single peer or
its clients cannot fill have no flood.

`registry` lists and runs the floods, which are defined in `votes`, `data` and `clients`.
"""

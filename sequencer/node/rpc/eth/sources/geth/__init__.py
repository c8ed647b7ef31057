"""The source of a rollup that this executor's geth runs (A39).

geth's own port has no limits and serves methods that can change its chain, so users reach it only through this package.
geth stores only final blocks. The *next block*, which a new transaction would enter, exists only in simulations.

source      the methods that users may call
port        the connection, which charges each caller for geth's time
next_block  the number, time and state of the next block
calls       calls, estimates and access lists
traces      the tracers that are safe to run
"""

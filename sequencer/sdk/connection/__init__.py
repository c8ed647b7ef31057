"""Reach the nodes of a network. This is the lowest of the three layers inside `Client`.

`transport` calls one node over an `http_connection` from a `connection_pool`, and `routing` chooses among nodes.
`restarts` lets a call wait while all of them are away. `attempts` decides whether a failed call may have had an effect.
"""

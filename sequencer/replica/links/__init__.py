"""Keep a node working when it cannot reach every validator directly (F7-F9).

Validators normally form a full mesh, in which each assembles certificates from the votes that it receives. A *link* is
the connection between two of them, and a member of the committee is *unreachable* for a node that has no link to it.

Suppose that D is down and the link between A and B is broken, so that only C hears a quorum:

    A ─── C ─── B        D

A sends C a *link report* that names B and D. C then forwards B's proposals and every new certificate to A, and does the
same for B. Nothing is reported while all links work, and nothing is forwarded merely because a validator is down.

A node that has no such neighbour falls behind. It is then *cut off*, and asks all its peers for blocks in turn.

monitor     finds this node's unreachable validators, and notices when the node is cut off
forwarder   serves the peers that have reported unreachable validators
"""

"""Continue a copy of a simulated network several times, with work in flight, and check that nothing is lost (I30).

At a random time, `Upgrades` reads the disks of all nodes as if they had stopped. The original network runs on. A
*cluster* of new nodes resumes from that export, and then goes through upgrades in place. A *rollout* is the handling of
one plan by all its operators. The cluster's clients submit the items that the original network has ordered. All its
nodes are honest, but they crash, one validator starts without a state, and the executors of some rollups never return.
"""

"""The pacers, which activate parked transactions only as fast as the network can finish them.

`base` has their common interface, and `registry` the pacers of one mempool. Each other module has one pacer.
"""

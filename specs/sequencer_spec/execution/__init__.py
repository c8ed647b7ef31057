"""The executable form of atomicity.md, for the built-in VMs.

Start with `interpreter`, which gives every item of the log its outcome. `commitment` computes the roots that result
from a block, and `executor` adds what only the executors of an external rollup know. `ethereum` and
`security` extend the interpreter. The code uses plain dicts and linear scans where a node needs journals and indexes.
"""

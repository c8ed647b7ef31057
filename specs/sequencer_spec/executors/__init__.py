"""What the executors of an external rollup sign and upload, and how nodes pool their votes.

The model of `replication` calls these modules after each block. They omit the limits of A14k on work.

The *attester* is the part of an executor that decides which attestations (A9) to sign. The *pool* holds the votes that
a node has received. As in the package `execution`, an `entry` is what a node tracks about one item of the log.
"""

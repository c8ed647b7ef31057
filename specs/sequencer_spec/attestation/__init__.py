"""What the executors of an external rollup sign and upload, and how nodes pool their votes.

The model of `replication` calls these modules after each block. They omit the limits of A14 on work.
"""

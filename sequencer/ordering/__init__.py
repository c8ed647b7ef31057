"""Conversion of finalized blocks into one total order of batches (specs/ordering.md, O1-O3).

`delivery` collects each block's batches, and `total_order` interleaves them.
"""

"""Put the items that no client submits into the log: inbox entries and accusations.

Every validator knows these items, so `ranked_inclusion` lets validators take turns and usually only one sends each.
"""

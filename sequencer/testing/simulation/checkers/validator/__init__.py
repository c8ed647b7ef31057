"""Check each validator's decisions against what it knew when it made them.

`knowledge` reconstructs that from the messages that the validator received, and `monitors` passes it to the other
modules.
"""

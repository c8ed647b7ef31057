"""The executable form of ordering.md.

`voting`, `timeouts`, `ordering`, `checkpoints` and `spam` state the rules as functions without side
effects. The simulator checks every decision of a real node with them. `validator` and `lanes` combine the same functions
into a model of one validator, which generates the step vectors.
"""

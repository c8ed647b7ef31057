"""The executable form of ordering.md.

`voting`, `timeouts`, `ordering`, `signed_heights` and `spam` state the rules as functions without side effects, and the
simulator's monitors check a real node's decisions with them. `validator`, `lanes` and `certifier` combine the same
functions into a model of one validator, which generates the step vectors.
"""

"""Keep, explain and shrink a failing seed.

A run is deterministic, so a campaign records nothing, and `explanation` runs a failing seed again with a `transcript`.
`replay` saves the inputs of a run, and `shrinker` removes those that its failure does not need.
"""

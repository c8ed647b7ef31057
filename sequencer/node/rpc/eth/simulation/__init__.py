"""The methods that run transactions and bundles without submitting them.

blocks        runs calls in hypothetical blocks
bundles       reads and admits a bundle, and passes it to one of two runners, which also estimate gas
embedded      runs a bundle on embedded rollups as a block would
external      runs a bundle leg after leg on any combination of rollups
outcome       the result of either runner, and the report on it
"""

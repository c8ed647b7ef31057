"""The formats with which validators hold the executors of a secured rollup to account (W1 to W16).

A *secured rollup* is an external rollup whose security setting is `optimistic` or `validity`. Its executors certify
verdicts like any others, but nothing leaves the rollup on their word alone.

Validators group the rollup's steps (`protocol.items.extensions.steps`) into *segments*. On an optimistic rollup, an
*assertion* states the result of each step of a segment. A *challenge* is a fraud proof, which shows that one of those
results is false. A segment is *final* once its assertion has stood for the challenge window, or once a validity proof
covers it. Challenges and proofs are larger than an item, so they reach the log in parts, as an *upload*. Windows are
measured on the *window clock*, which advances only while a challenge can get through.
"""

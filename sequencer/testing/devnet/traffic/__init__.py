"""The traffic of all test tools. `legs` makes legs for every kind of rollup, and `signer` combines them."""

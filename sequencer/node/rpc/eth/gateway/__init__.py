"""Carry users' transactions to external Ethereum rollups (A39).

Every executor of such a rollup is a *gateway*: it puts plain transactions into wrappers (A36) and pays for those.
It only reports on bundles, whose senders pay for their own wrappers.

service       accepts plain transactions, and runs the parts below
payer         signs wrappers, and passes their price on to the senders
allowance     limits the gas of plain wrappers, so that they do not raise its price
balance       reports the payer's fee balance to the operator
transactions  the pool of plain transactions, which packs them into wrappers
index         finds the decided wrapper of a transaction, whoever paid for it
ids           lets other methods use the index
reports       describes a wrapper for `seq_getRawBundle`

A *wrapper* is a bundle of the sequencer whose legs carry signed Ethereum transactions. A *plain* transaction is one
that its sender has not bound to a bundle.
"""

"""The rules of execution that only the extensions in specs/extensions need. Each package has its extension's name.

staking           holds stakes and elects committees
directory         registers rollups and assigns their executors' seats
secured_rollups   holds executors to account with fraud proofs and validity proofs
development       applies the test controls of a development network

The coordinator and the engine call these packages. The rules for Ethereum bundles, the bridge's inbox and encrypted
bundles depend on those two in turn, so they are modules of `atomicity` and `engine`.
"""

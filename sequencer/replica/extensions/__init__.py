"""The components of a replica that only the extensions in specs/extensions need, by extension.

staking             `accuser` builds the accusations that slash a validator.
encryption          `share_exchange` collects decryption shares. `block_preference` makes a node download the blocks
                    whose shares it cannot get.
bridge              `inbox_relay` brings the L1's inbox into the log, and `l1_certifier` collects the signatures that
                    the L1 contract verifies.
execution-clients   `execution_session` obtains the results of a rollup that runs in an execution client.
secured-rollups     `watcher` asserts the results of an optimistic rollup, and answers false ones with fraud proofs.
"""

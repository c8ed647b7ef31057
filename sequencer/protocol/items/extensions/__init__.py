"""The items that only the extensions in specs/extensions need, with their stateless checks, by extension.

staking             `accusation`, and `system_arguments`, which also serves the directory
encryption          `encrypted_bundle`
bridge              `inbox`
ethereum            `evm_bundle` for embedded rollups, and `wrapper` for external ones
development         `control`
execution-clients   `client_legs` and `courier`
secured-rollups     `steps` and `secured_bundle`
validity-proofs     `payments`
"""

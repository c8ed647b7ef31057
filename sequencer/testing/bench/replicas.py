"""Configure the replicas of a generated devnet, to run them in virtual time."""

from __future__ import annotations

from collections.abc import Iterator

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.crypto.signatures import Ed25519Signer, Verifier
from sequencer.replica.attestation.attester import ExecutorIdentity
from sequencer.replica.config import ReplicaConfig


def list_replica_configs(spec: NetworkSpec, verifier: Verifier) -> Iterator[ReplicaConfig]:
    """Yield the configuration of each validator, and then that of each executor."""
    for keys in spec.keys:
        yield ReplicaConfig(spec.genesis, (keys.key_sets[0].to_private_keys(),), verifier)
    for executor in spec.executors:
        assert executor.config.rollup is not None
        assert executor.keys.executor is not None
        rollup = spec.genesis.get_rollup_by_name(executor.config.rollup)
        signer = Ed25519Signer(executor.keys.executor)
        identity = ExecutorIdentity(rollup.id, rollup.executor_set.public_keys.index(signer.public_key), signer)
        yield ReplicaConfig(spec.genesis, (), verifier, executor=identity)

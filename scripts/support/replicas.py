"""Configure the replicas of a generated devnet, to run them in virtual time."""

from collections.abc import Iterator

from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.crypto.signatures import Ed25519Signer, Verifier
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.executors.identity import RollupNodeIdentity


def list_replica_configs(spec: NetworkSpec, verifier: Verifier) -> Iterator[ReplicaConfig]:
    """Yield the configuration of each validator, and then that of each executor."""
    for keys in spec.keys:
        yield ReplicaConfig(spec.genesis, (keys.key_sets[0].to_private_keys(),), verifier)
    for executor in spec.executors:
        assert executor.config.rollup is not None
        assert executor.keys.rollup is not None
        rollup = spec.genesis.get_rollup_by_name(executor.config.rollup)
        signer = Ed25519Signer(*executor.keys.rollup.executor_keys)
        identity = RollupNodeIdentity.from_executor_key(rollup.id, signer)
        yield ReplicaConfig(spec.genesis, (), verifier, rollup_node=identity)

"""Find out why a validator's node does not serve although its operator expects it to (K2, K5).

A replica finds its seat by its consensus keys alone. Without these checks, a node that lacks its registered key or
whose validator is jailed would look like a healthy full node.
"""

from __future__ import annotations

from collections.abc import Iterator

from sequencer.api.health import Problem
from sequencer.execution.staking import ledger
from sequencer.execution.staking.service import read_service
from sequencer.node.home.home import KEY_DIRECTORY, Home, compute_peer_ids
from sequencer.protocol.chain.staking import KeyRole
from sequencer.replica.replica import Replica


class SeatChecker:
    """Finds out why a validator does not serve, by comparing its name, hosts and keys with those on the chain."""

    def __init__(self, home: Home, replica: Replica) -> None:
        self._name = home.config.name
        self._hosts = set(compute_peer_ids(home.keys).values())
        self._replica = replica

    def find_problems(self) -> Iterator[tuple[Problem, str]]:
        """Yield each problem with its description. A node that is in a past epoch cannot know of any."""
        replica = self._replica
        own_keys = {keys.signer.public_key for keys in replica.config.keys}
        if own_keys and replica.follower.epoch <= replica.committee.epoch:
            yield from self._check_committees(own_keys)
            yield from self._check_jailing(own_keys)

    def _check_committees(self, own_keys: set[bytes]) -> Iterator[tuple[Problem, str]]:
        current = self._replica.committee
        for committee in (current, self._replica.engine.committees.get_committee(current.epoch + 1)):
            for validator in committee.validators:
                has_hosts = not self._hosts.isdisjoint((validator.votes, validator.data, validator.open))
                if validator.public_key in own_keys or not (has_hosts or validator.name == self._name):
                    continue
                if has_hosts:
                    target = f"a new numbered directory of {KEY_DIRECTORY}/"
                    remedy = f"copy its key set, which no other node may use, into {target}"
                else:
                    remedy = "it has other hosts, so keep their node running until this home's registration serves"
                listing = f"the committee of epoch {committee.epoch} lists {validator.name} with the consensus key"
                yield Problem.MISSING_KEY, f"{listing} 0x{validator.public_key.hex()}, which this node lacks; {remedy}"
                return

    def _check_jailing(self, own_keys: set[bytes]) -> Iterator[tuple[Problem, str]]:
        read = self._replica.engine.get_system_value
        for key in sorted(own_keys):
            record = ledger.read_key_record(read, ledger.make_record_key(KeyRole.CONSENSUS, key))
            if record is not None and read_service(read, record.account).is_jailed:
                remedy = f"run `sequencer stake unjail` with the key of the stake account 0x{record.account.hex()}"
                yield Problem.JAILED, f"this validator was offline and is left out of elections; {remedy}"
                return

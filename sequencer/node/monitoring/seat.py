"""Find out why a validator or an executor does not sign although its operator expects it to (K2, K5, A52).

A replica finds its seat by its keys alone. Without these checks, a node that lacks its registered key or whose
validator is jailed would look like a healthy full node.
"""

from collections.abc import Iterator

from sequencer.api.health import Problem
from sequencer.execution.extensions.directory.seats import read_offer, read_seat
from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.service import read_service
from sequencer.node.home.home import KEY_DIRECTORY, Home, compute_peer_ids
from sequencer.node.home.rollup_keys import EXECUTOR_KEY_PATTERN
from sequencer.protocol.chain.staking import KeyRole
from sequencer.replica.executors.identity import RollupNodeIdentity
from sequencer.replica.replica import Replica


class SeatChecker:
    """Finds out why a node does not sign, by comparing its name, hosts and keys with those on the chain."""

    def __init__(self, home: Home, replica: Replica) -> None:
        self._name = home.config.name
        self._hosts = set(compute_peer_ids(home.keys).values())
        self._rollup = home.rollup
        self._replica = replica

    def find_problems(self) -> Iterator[tuple[Problem, str]]:
        """Yield each problem with its description. A node that is in a past epoch cannot know of any."""
        replica = self._replica
        own_keys = {keys.signer.public_key for keys in replica.config.keys}
        if self._is_in_past_epoch:
            return
        if own_keys:
            yield from self._check_committees(own_keys)
            yield from self._check_jailing(own_keys)
        yield from self._check_executor_keys()

    def find_warnings(self) -> dict[str, str]:
        """Return a description by its code if this executor is about to lose its seat, and otherwise nothing."""
        identity = self._replica.config.rollup_node
        if identity is None or self._is_in_past_epoch:
            return {}
        seat = identity.find_seat(self._replica.engine.state.amended_genesis)
        if seat is None or self._find_next_seat(identity) is not None:
            return {}
        problem = f"seat {seat.position} is about to get a key that this node lacks"
        remedy = f"make sure that the node with that key runs, or copy its file into {KEY_DIRECTORY}/"
        return {"seat_ending": f"{problem}; {remedy}"}

    @property
    def _is_in_past_epoch(self) -> bool:
        return self._replica.follower.epoch > self._replica.committee.epoch

    def _check_executor_keys(self) -> Iterator[tuple[Problem, str]]:
        identity = self._replica.config.rollup_node
        if identity is None or not identity.executor_keys:
            return
        if identity.find_seat(self._replica.engine.state.amended_genesis) is not None:
            return
        if self._replica.engine.state.height == 0 or self._replica.get_statistics().is_behind:
            return  # A block that the node lacks may give the key a seat, so its operator must not delete it.
        if (position := self._find_next_seat(identity)) is not None:
            remedy = f"it gets seat {position} in a later epoch, so keep that seat's executor running until then"
        else:
            removal = f"delete {KEY_DIRECTORY}/{EXECUTOR_KEY_PATTERN}"
            remedy = f"run `sequencer rollup set-executor`, or to serve without a seat, {removal} and restart"
        yield Problem.NOT_SEATED, f"no seat has an executor key of this node, so it signs nothing; {remedy}"

    def _find_next_seat(self, identity: RollupNodeIdentity) -> int | None:
        """Return the position of the seat whose accepted or else newest key is one of this node's, if there is one."""
        assert self._rollup is not None
        read = self._replica.engine.state.system.get
        own_keys = {key.public_key for key in identity.executor_keys}
        for position in range(len(self._rollup.executors)):
            _, accepted_key = read_offer(read, identity.rollup, position)
            if (accepted_key or read_seat(read, self._rollup, position).newest) in own_keys:
                return position
        return None

    def _check_committees(self, own_keys: set[bytes]) -> Iterator[tuple[Problem, str]]:
        current = self._replica.committee
        for committee in (current, self._replica.engine.state.committees.get_committee(current.epoch + 1)):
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
        read = self._replica.engine.state.system.get
        for key in sorted(own_keys):
            record = ledger.read_key_record(read, ledger.make_record_key(KeyRole.CONSENSUS, key))
            if record is not None and read_service(read, record.account).is_jailed:
                remedy = f"run `sequencer stake unjail` with the key of the stake account 0x{record.account.hex()}"
                yield Problem.JAILED, f"this validator was offline and is left out of elections; {remedy}"
                return

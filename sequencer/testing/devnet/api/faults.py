"""Inject faults into a devnet, and heal it."""

from collections.abc import Sequence
from typing import Literal, Unpack

from p2p.lazy_imports import defer_imports
from sequencer.testing.devnet.api.reports import DevnetReports
from sequencer.testing.devnet.recovery import Recovery
from sequencer.testing.devnet.waiting import wait_until

with defer_imports("sequencer.testing.devnet.message_faults"):
    from sequencer.testing.devnet.message_faults import Criteria, MessageFault, Predicate


class DevnetFaults(DevnetReports):
    """The part of `Devnet` that has a method for each fault."""

    def kill(self, node: str) -> None:
        """Crash a node with SIGKILL and wait for it to exit."""
        self.control("fault_kill", node=node)

    def power_cut(self, node: str, at_sync: int | None = None) -> None:
        """Crash a node, and lose or tear what it has not synced. This needs virtual time.

        With `at_sync`, return at once, and cut the power just before the node's `at_sync`-th sync of a file or a
        directory from now, counting from 1. `states` then shows it as dead. `heal` withdraws a cut that has not come.
        A strict run fails if the cut never happens.
        """
        self.control("fault_power_cut", node=node, at_sync=at_sync)

    def kill_client(self, node: str) -> None:
        """Crash an executor's geth or other execution client with SIGKILL. The executor starts it again."""
        self.control("fault_kill_client", node=node)

    def restart(self, node: str) -> None:
        """Start a node again, killing it first if necessary. On return it serves RPC, but may not have caught up."""
        self.control("fault_restart", node=node)

    def pause(self, node: str) -> None:
        """Suspend a node with SIGSTOP. Its sockets stay open."""
        self.control("fault_pause", node=node)

    def resume(self, node: str) -> None:
        """Continue a paused node."""
        self.control("fault_resume", node=node)

    def partition(self, *groups: str | Sequence[str], one_way: bool = False) -> None:
        """Block traffic between groups of nodes, in addition to any earlier partitions.

        A single group is separated from all other nodes. Otherwise, nodes that are in no group keep all their links.
        With `one_way`, only traffic from earlier to later groups is blocked. As with any TCP connection, the other
        direction fails too once the side that hears nothing times out, which takes about four seconds.
        """
        names = [[group] if isinstance(group, str) else list(group) for group in groups]
        self.control("fault_partition", groups=names, one_way=one_way)

    def hold(self, *kinds: str, where: Predicate | None = None, **criteria: Unpack[Criteria]) -> MessageFault:
        """Keep chosen messages from their receivers until the result is released. This needs virtual time.

        The end of a `with` block releases it, and so does `heal`. Other messages overtake the held ones, and a held
        one is lost if its connection closes meanwhile. `Checker` goes on checking all nodes, but expects no service
        from the senders or, if those are fewer, from the receivers.

        These are the kinds of message. Only those of the first two groups have an `epoch` and a `view`.

        - "proposal", "notarize", "nullify" and "finalize" are a leader's proposal and the three votes.
        - "notarization", "nullification" and "finalization" are certificates that travel alone. A proposal, a nullify
          vote, a "hello" or a "sync_response" can carry one too.
        - "transactions", "verdicts" and "attestations" are gossip, whose sender is its origin. The last kind is an
          executor's message without a verdict. "early_verdicts" selects the "verdicts" that have an early one.
        - "batch", "commitment_vote", "sync_response" and so on are the other messages of `specs/core/messages.md`.
          A "commitment_vote" also goes to the followers whose clients wait.

        Args:
            kinds: Any number of those kinds. The default is all of them.
            where: A further test, which gets the `Message` and the name of its receiver. It must not wait or call a
                node.
            criteria: The `sender` and the `receiver`, each as a name or a list of names, the `epoch` and the `view`.

        Example:
            with devnet.hold("finalize", receiver="val3") as held:
                held.wait_for_message()
                devnet.power_cut("val0")
        """
        return self._intercept("hold", kinds, where, criteria)

    def drop(self, *kinds: str, where: Predicate | None = None, **criteria: Unpack[Criteria]) -> MessageFault:
        """Lose chosen messages until the result is released. The arguments are those of `hold`.

        TCP cannot lose a message and keep its connection, and the protocol relies on that (G4). When the fault ends,
        the nodes that have lost a message other than gossip therefore connect to each other again.
        """
        return self._intercept("drop", kinds, where, criteria)

    def _intercept(
        self, kind: Literal["hold", "drop"], kinds: Sequence[str], where: Predicate | None, criteria: Criteria
    ) -> MessageFault:
        from sequencer.testing.devnet.message_faults import MessageFault, Selection

        launcher = self._get_launcher(kind)
        nodes = list(launcher.nodes)
        selection = Selection.parse(kinds, criteria, nodes)
        fault = MessageFault(
            kind,
            selection=selection,
            where=where,
            nodes=nodes,
            on_release=launcher.controller.remove_message_fault,
            diagnose=self.diagnose_error,
        )
        launcher.controller.add_message_fault(fault)
        launcher.interception.faults.append(fault)
        self._record_fault(kind)
        return fault

    def delay(self, node: str, milliseconds: float, *, to: str | None = None) -> None:
        """Delay everything that a node sends to its peers, or only what it sends `to` one of them.

        The delay of a link is a fault of its own, which adds to that of its sender. The other direction is unaffected.
        """
        self.control("fault_delay", node=node, milliseconds=milliseconds, to=to)

    def loss(self, node: str, fraction: float) -> None:
        """Lose a fraction of a node's outgoing TCP segments. Each is retransmitted after 200 ms, with backoff."""
        self.control("fault_loss", node=node, fraction=fraction)

    def bandwidth(self, node: str, bytes_per_second: int) -> None:
        """Limit the total rate at which a node sends to its peers, and separately that at which it receives."""
        self.control("fault_bandwidth", node=node, bytes_per_second=bytes_per_second)

    def rpc_loss(self, node: str, fraction: float) -> None:
        """Make a node carry out a fraction of its clients' calls, but close their connections without answering.

        A WebSocket is closed in place of that fraction of its messages. The calls of `Devnet` and `Checker` are exempt,
        whereas those of `client()` are not.
        """
        self.control("fault_rpc_loss", node=node, fraction=fraction)

    def clock_skew(self, node: str, seconds: float) -> None:
        """Set a node's wall clock ahead, or behind if `seconds` is negative. Timers are unaffected."""
        self.control("fault_clock_skew", node=node, seconds=seconds)

    def cpu_cost(self, node: str, milliseconds: float) -> None:
        """Make a node's single processor need this long, at most 1,000 ms, for each unit of work.

        A unit is one message, transaction or executor's vote that the replica handles, one block that it
        executes, or one run of a leg or an Ethereum transaction. Every run counts, also a speculative or simulated one.
        While the processor is busy, the node does nothing else, not even answer RPC, and what it has sent meanwhile
        waits. This needs virtual time.
        """
        self.control("fault_cpu_cost", node=node, milliseconds=milliseconds)

    def disk_errors(self, node: str) -> None:
        """Make a node's file syncs fail with EIO. It stops at its next sync (D2), and cannot run again until `heal`."""
        self.control("fault_disk_errors", node=node)

    def stall_writes(self, node: str) -> None:
        """Make a node's file syncs hang, until `heal` or its restart. It must acknowledge nothing meanwhile."""
        self.control("fault_stall_writes", node=node)

    def l1_errors(self, fraction: float) -> None:
        """Make the L1 provider refuse a fraction of all calls as over its rate limit."""
        self.control("fault_l1_errors", fraction=fraction)

    def l1_log_limit(self, blocks: int) -> None:
        """Make the L1 provider refuse `eth_getLogs` over more than this many blocks."""
        self.control("fault_l1_log_limit", blocks=blocks)

    def l1_loss(self, fraction: float, only: str | None = None) -> None:
        """Make the L1 provider carry out a fraction of the calls, or of `only` one method, but lose their responses."""
        self.control("fault_l1_loss", fraction=fraction, only=only)

    def l1_lag(self, blocks: int) -> None:
        """Make the L1 provider answer half of the calls as a server that is this many blocks behind."""
        self.control("fault_l1_lag", blocks=blocks)

    def l1_outage(self, is_down: bool = True) -> None:
        """Make the L1 provider answer every call with HTTP 503, or end that. The L1 itself keeps running."""
        self.control("fault_l1_outage", is_down=is_down)

    def heal(self, *, wait: bool = True, max_seconds: float = 120.0) -> None:
        """Remove all faults, and wait until the network serves again.

        Paused nodes resume, and those that are dead or had disk errors restart. The network serves once every node has
        caught up and executes new blocks, and no rollup is suspended. This excludes Byzantine nodes, users' programs,
        and rollups for which the devnet does not run an honest majority of executors. It does not wait for transfers
        to or from the L1.

        Args:
            wait: With False, return once the nodes run, in order to observe or to disturb their recovery.
            max_seconds: The time that the network has from then on.

        Raises:
            DevnetError: A node failed to start.
            TimeoutError: The network does not serve in time. The message names the node or the rollup.
        """
        nodes = self.control("fault_heal")["nodes"]
        if not wait:
            return
        readable = [node for node in nodes if node["name"] not in self.programs]
        recovery = Recovery(readable, self.list_executors_by_rollup())
        try:
            wait_until(recovery.is_complete, max_seconds, "the network to serve again")
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {recovery.obstacle}") from None

"""Hold the active faults of a devnet, and apply them to its node processes."""

import os
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import trio

from sequencer.api.encoding import to_json
from sequencer.node.extensions.execution_clients.client_process import PID_FILE
from sequencer.node.extensions.execution_clients.runner import get_client_directory
from sequencer.node.home.home import Home, compute_peer_ids
from sequencer.protocol.primitives import NAME_PATTERN
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.fault_types import Fault, NodeFaults, get_node_faults, get_provider_faults
from sequencer.testing.devnet.l1.provider import L1Provider
from sequencer.testing.devnet.process import NodeHandle, read_log_tail

if TYPE_CHECKING:
    from sequencer.testing.devnet.message_faults import MessageFault

MAX_PARTITIONS = 64


class FaultController:
    """Injects and heals a devnet's faults, one command (*verb*) at a time.

    A verb raises `DevnetError` if its arguments are invalid or a node cannot start.
    """

    def __init__(
        self,
        homes: Sequence[Home],
        children: Sequence[NodeHandle],
        start_node: Callable[[int, NodeFaults], Awaitable[None]],
        add_node: Callable[[str], Awaitable[None]],
        report: Callable[[Mapping[str, Any]], None],
        provider: L1Provider | None = None,
    ) -> None:
        """Take the supervisor's lists of nodes and the functions that change them.

        `start_node` replaces the dead process at an index of `children`, and `add_node` appends to both lists. `report`
        receives each verb as JSON.
        """
        self.faults: list[Fault] = []
        self.starting: set[str] = set()
        """The nodes whose new processes do not listen yet."""
        self._homes = homes
        self._children = children
        self._start_node = start_node
        self._add_node = add_node
        self._report = report
        self._provider = provider
        self._interruptions: Counter[str] = Counter()
        """How often each node has been killed or paused, or has lost its client."""
        self._message_faults: list[MessageFault] = []
        self._lock = trio.Lock()

    @property
    def _names(self) -> list[str]:
        return [home.config.name for home in self._homes]

    @property
    def _user_nodes(self) -> list[str]:
        return [child.name for child in self._children if child.is_user_node]

    def _check_user_nodes(self, fault: Fault) -> None:
        """Refuse a fault that would need the help of a user's program."""
        for node in sorted(set(fault.nodes).intersection(self._user_nodes)):
            if fault.kind in ("clock_skew", "disk_errors", "stall_writes", "rpc_loss"):
                raise DevnetError(f"node: {node} runs your command, so only process and link faults apply", "usage")
            if fault.groups:
                affected = fault.list_unreachable(node)
            else:
                affected = self._names if fault.to is None else [fault.to]
            if other := next((name for name in self._user_nodes if name != node and name in affected), None):
                raise DevnetError(
                    f"node: no fault can reach the link between your {node} and {other}; use one --node", "usage"
                )

    def describe(self) -> dict[str, Any]:
        """Return the result of `fault_list`."""
        nodes = [
            {
                "name": child.name,
                "role": _get_role(home),
                "rollup": home.config.executor.rollup or None,
                "is_byzantine": bool(home.config.devnet.behaviours),
                "rpc": child.rpc,
                "state": child.state,
                "pid": child.pid,
                "interruptions": self._interruptions[child.name],
            }
            for home, child in zip(self._homes, self._children, strict=True)
        ]
        return {"faults": list(map(self._describe_fault, self.faults)), "nodes": nodes}

    def _describe_fault(self, fault: Fault) -> dict[str, Any]:
        description: dict[str, Any] = to_json(fault)
        if fault.messages is not None:
            description["has_matched"] = any(other.count for other in self._message_faults if other.entry == fault)
        return description

    async def add_node(self, node: str) -> None:
        """Start the node whose home has this name in the devnet's directory. All other verbs then apply to it."""
        async with self._lock:
            if not NAME_PATTERN.fullmatch(node) or node in self._names:
                raise DevnetError(f"node: expected an unused name from [a-z0-9-], got {node[:64]!r}", "usage")
            await self._add_node(node)

    async def kill(self, node: str) -> None:
        async with self._lock:
            await self._kill(self._find(node))
            self._add(Fault("kill", (node,)))

    async def power_cut(self, node: str, at_sync: int | None) -> None:
        async with self._lock:
            child = self._children[self._find(node)] if at_sync is None else self._find_alive(node)
            self._check_syncs(node)
            child.cut_power(at_sync)
            if at_sync is None:
                await self._kill(self._find(node))
            self._add(Fault("power_cut", (node,), at_sync=at_sync))

    def _check_syncs(self, node: str) -> None:
        """Refuse a disk fault for a node in virtual time that never syncs, because the fault would prove nothing."""
        index = self._find(node)
        if not self._children[index].pid and self._homes[index].config.storage.durability == "os":
            remedy = "start the devnet with --set storage.durability=fsync"
            raise DevnetError(f"node: {node} never syncs its files; {remedy}", "usage")

    async def kill_client(self, node: str) -> None:
        """Crash the execution client that an executor has started. The executor starts it again."""
        async with self._lock:
            pid_file = get_client_directory(self._homes[self._find(node)].path) / PID_FILE
            self._find_alive(node)  # A dead executor may have left the id of a process that is gone.
            try:
                os.kill(int(pid_file.read_text()), signal.SIGKILL)
            except OSError, ValueError:
                raise DevnetError(
                    f"node: {node} runs no client now; name an executor of a geth or client rollup", "usage"
                ) from None
            self._interruptions[node] += 1
            self._report({"kind": "kill_client", "nodes": [node]})

    async def restart(self, node: str, is_graceful: bool = False) -> None:
        """Kill a node, or with `is_graceful` ask it to stop, and start it again."""
        async with self._lock:
            index = self._find(node)
            self._report({"kind": "restart", "nodes": [node]})
            if is_graceful:
                child = self._find_alive(node)
                self._interruptions[node] += 1
                await child.stop()
                if child.exit_code:
                    problem = f"{node} was asked to stop, but {child.describe_exit()}"
                    raise DevnetError(f"{problem}; {read_log_tail(child.home)}", "node_failed")
            await self._kill(index)
            await self._start(index)

    async def pause(self, node: str) -> None:
        async with self._lock:
            await self._find_alive(node).pause()
            self._interruptions[node] += 1
            self._add(Fault("pause", (node,)))

    async def resume(self, node: str) -> None:
        async with self._lock:
            await self._find_alive(node).resume(self._get_node_faults(node))
            self._remove("pause", node)
            self._report({"kind": "resume", "nodes": [node]})

    async def partition(self, groups: tuple[tuple[str, ...], ...], one_way: bool) -> None:
        nodes = [name for group in groups for name in group]
        for name in nodes:
            self._find(name, "groups")
        if len(groups) == 1:
            groups += (tuple(name for name in self._names if name not in nodes),)
        if not groups or not all(groups) or len(set(nodes)) < len(nodes):
            raise DevnetError("groups: each side needs at least one node, and a node may appear only once", "usage")
        fault = Fault("partition", tuple(name for group in groups for name in group), groups, one_way)
        self._check_user_nodes(fault)
        async with self._lock:
            if fault not in self.faults:
                if sum(other.kind == "partition" for other in self.faults) >= MAX_PARTITIONS:
                    raise DevnetError(f"groups: {MAX_PARTITIONS} partitions are active; heal them first", "usage")
                self.faults.append(fault)
            self._report(to_json(fault))
            await self._update_nodes()

    async def degrade(self, fault: Fault) -> None:
        """Replace the fault of the same kind on one node or link. An amount of 0 removes it."""
        (node,) = fault.nodes
        child = self._children[self._find(node)]
        if fault.to is not None:
            self._find(fault.to, "to")
        if fault.to == node:
            raise DevnetError(f"to: {node} has no link to itself; name another node", "usage")
        if fault.kind == "cpu_cost" and child.pid:
            message = 'cpu_cost: a real process runs at the speed of this machine; use Devnet(time="virtual")'
            raise DevnetError(message, "needs_virtual_time")
        if fault.kind in ("disk_errors", "stall_writes"):
            self._check_syncs(node)
        self._check_user_nodes(fault)
        async with self._lock:
            self._add(fault)
            if 0 in (fault.milliseconds, fault.fraction, fault.bytes_per_second, fault.seconds):
                self._remove(fault.kind, node, to=fault.to)
            await self._update_nodes()

    async def degrade_l1(self, fault: Fault, is_active: bool = True) -> None:
        """Replace the L1 provider's fault of the same kind. An amount of 0 removes it."""
        if self._provider is None:
            raise DevnetError("this devnet has no L1; start one with --l1 anvil", "usage")
        async with self._lock:
            self.faults[:] = [other for other in self.faults if other.kind != fault.kind]
            if is_active and 0 not in (fault.fraction, fault.blocks):
                self.faults.append(fault)
            self._provider.faults = get_provider_faults(self.faults)
            self._report(to_json(fault) if is_active else {"kind": "l1_outage_ended", "nodes": []})

    def add_message_fault(self, fault: MessageFault) -> None:
        """List a fault that a script in virtual time applies itself, and release it when the devnet heals."""
        self._message_faults.append(fault)
        self.faults.append(fault.entry)
        self._report(to_json(fault.entry))

    def remove_message_fault(self, fault: MessageFault) -> None:
        self._message_faults.remove(fault)
        self.faults.remove(fault.entry)
        self._report({**to_json(fault.entry), "kind": "release"})

    async def heal(self) -> None:
        async with self._lock:
            for fault in list(self._message_faults):
                fault.release()
            failing = [child for child in self._children if child.faults.has_disk_errors]
            self.faults.clear()
            if self._provider is not None:
                self._provider.faults = get_provider_faults(())
            self._report({"kind": "heal", "nodes": []})
            for child in failing:
                # A node whose sync has just failed may still be shutting down, and would be left dead.
                await self._kill(self._find(child.name))
            for child in self._children:
                child.cancel_power_cut()
                if child.state == "dead":
                    await child.wait()
                if child.state == "paused":
                    await child.resume(NodeFaults())
            await self._update_nodes()
            errors: list[str] = []

            async def start(index: int) -> None:
                try:
                    await self._start(index)
                except DevnetError as error:
                    errors.append(str(error))

            async with trio.open_nursery() as nursery:
                for index, child in enumerate(self._children):
                    if not child.is_running:
                        nursery.start_soon(start, index)
            if errors:
                raise DevnetError("\n".join(errors), "node_failed")

    async def _kill(self, index: int) -> None:
        child = self._children[index]
        child.kill()
        await child.wait()
        # Until its process has exited, the node is listed as running, so a higher count would look like a restart.
        self._interruptions[child.name] += 1
        self._remove("pause", child.name)

    async def _start(self, index: int) -> None:
        node = self._names[index]
        for kind in ("pause", "stall_writes"):  # A node whose writes are stalled could not start.
            self._remove(kind, node)
        self.starting.add(node)
        try:
            await self._start_node(index, self._get_node_faults(node))
        finally:
            self.starting.remove(node)
        for kind in ("kill", "power_cut"):
            self._remove(kind, node)

    async def _update_nodes(self) -> None:
        """Send each running node its settings. The others get theirs when they resume or restart."""
        running = [child for child in self._children if child.state == "running"]
        for child in running:
            child.send_faults(self._get_node_faults(child.name))
        for child in running:
            await child.wait_for_acknowledgements()

    def _get_node_faults(self, node: str) -> NodeFaults:
        peer_ids = {home.config.name: tuple(compute_peer_ids(home.keys).values()) for home in self._homes}
        return get_node_faults(node, self.faults, peer_ids, self._user_nodes)

    def _add(self, fault: Fault) -> None:
        self._remove(fault.kind, *fault.nodes, to=fault.to)
        self.faults.append(fault)
        self._report(to_json(fault))

    def _remove(self, kind: str, node: str, *, to: str | None = None) -> None:
        self.faults[:] = [fault for fault in self.faults if (fault.kind, fault.nodes, fault.to) != (kind, (node,), to)]

    def _find(self, node: str, field: str = "node") -> int:
        if node not in self._names:
            raise DevnetError(f"{field}: {node[:64]!r} is unknown; choose from {', '.join(self._names)}", "usage")
        return self._names.index(node)

    def _find_alive(self, node: str) -> NodeHandle:
        child = self._children[self._find(node)]
        if not child.is_running:
            raise DevnetError(f"node: {node} is dead; restart it first", "usage")
        return child


def _get_role(home: Home) -> str:
    if home.keys.is_validator:
        return "validator"
    return "rollup_node" if home.config.executor.rollup else "full_node"

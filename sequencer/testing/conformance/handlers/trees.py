"""The handlers that update trees in place, as a node does whose state is on disk."""

from sequencer.api.encoding import to_hex
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.state import state_tree
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree, TreeNode
from sequencer.protocol.state.sum_tree import SumTree, compute_position
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.vm.extensions.ethereum.execution import run_to_end


class _Nodes(dict[tuple[bytes, bytes], bytes]):
    def load(self, path: bytes, digest: bytes) -> TreeNode:
        if digest == ZERO_DIGEST:
            return state_tree.EMPTY
        return state_tree.decode_node(self[path, digest])


def _update_state(given: Json) -> Json:
    nodes = _Nodes()
    versions = []
    saved = StateTree(source=nodes)
    for writes in given["updates"]:
        tree = saved.update({key: value or None for key, value in writes.items()}).unload(saved)
        for path, digest, node in state_tree.iterate_new_nodes(saved, tree):
            nodes[path, digest] = state_tree.encode_node(node)
        changed = sorted(key for key, _ in state_tree.iterate_changes(saved, tree))
        saved = StateTree(nodes.load(b"", tree.root), tree.root, source=nodes)
        assert all((saved.get(key) or 0) == value for key, value in writes.items())
        assert state_tree.compute_ordered_root(saved.get_entries()) == saved.root
        versions.append({"root": to_hex(saved.root), "changed": changed})
    return {"versions": versions}


def _update_claims(given: Json) -> Json:
    tree = SumTree(index := Journal(StateTree()), "eth")
    versions = []
    for changes in given["updates"]:
        run_to_end(tree.update([(compute_position(key), key) for key in map(from_hex, changes)]))
        versions.append({"root": to_hex(tree.root.digest), "index_root": to_hex(index.compute_state().root)})
    return {"versions": versions}


HANDLERS = {"state_tree_updates": _update_state, "sum_tree_updates": _update_claims}

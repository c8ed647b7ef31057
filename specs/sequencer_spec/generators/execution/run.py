"""Execute a case with the specification, and report the results in the format that `DESCRIPTION` defines."""

from collections.abc import Mapping
from dataclasses import replace

from sequencer_spec.encoding import InvalidError, decode
from sequencer_spec.execution.block import admit_encrypted_bundles, apply_items, begin_block, end_block, sort_results
from sequencer_spec.execution.commitment import (
    compute_commitment,
    compute_execution_entry,
    list_execution_entries,
    list_unresolved,
)
from sequencer_spec.execution.evm.forks import is_covered
from sequencer_spec.execution.evm.transactions import RunCode, refuse_code
from sequencer_spec.execution.executor import Executor
from sequencer_spec.execution.genesis import make_genesis_state
from sequencer_spec.execution.state import ChainState, Decision, Environment
from sequencer_spec.execution.upgrade import resume
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.code_results import read_results
from sequencer_spec.generators.encrypted_bundles import ShareSource, read_shares
from sequencer_spec.generators.plugins import PLUGIN_VMS
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.item_checks import check_item
from sequencer_spec.types.attestation import ExecutorCertificate
from sequencer_spec.types.block import FLAG_LAGGING, compute_flags, make_base_header
from sequencer_spec.types.commitment import ExecutionEntry
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.outcome import ItemResult, Status
from sequencer_spec.types.primitives import SYSTEM_NAME, SYSTEM_NAMESPACE, RollupId

BLOCK_INTERVAL_MS = 1_000
DESCRIPTION = """
    Input: `genesis` is the encoded genesis, and `blocks` lists blocks by ascending `height`. The `bytes` of a block's
    `items` are its ordered items, to which the stateless checks have not been applied. Heights that are not listed are
    empty blocks. Each header is its parent's with these fields changed: height and view are 1 more than the parent's,
    and the view is further increased by the block's `skipped_views` if it has that field. Its parent_view is
    the parent's view, parent_digest is the parent's digest, time_ms is 1000 more than the parent's, and flags marks a
    closing block (E3). The parent of the block after a closing one is the base header of the next epoch (E5c).
    With `is_lagging`, the block and the unlisted ones before it also have the lagging flag (O1c). With `interval_ms`,
    their times advance by that many milliseconds instead of 1000.
    `restart` asks a node to restart from its stored state just before the block, which must change no result.
    Fields named `text` are comments.
    Output: `blocks` has one element for each listed block. "Since" below means since the previous listed block, or
    since the genesis. Fees and amounts are decimal strings, and a namespace has the name of its rollup or `system`.
    A status is its name, such as COMMIT.
    - `height`: the block's height.
    - `results`: each item's `id`, `status`, `reason` and `fee` just after the item was applied (A4, A17).
    The block's deliveries come last (A19b).
    [bridge] The entries of an admitted INBOX item follow it in this list (B4).
    - `decisions`: the `height`, `id`, `status`, `reason` and `fee` of the decisions since, in their order (A8d).
    - `pending`: the `id` and the number of `used_ticks` (A25) of the items under the pending root, in log order. That
    number is null for an item that has aborted.
    - `published`: the `rollup` (its name), `signer` and `entry` of the data entries since, by rollup id and then in
    order (A23).
    - `changes`: by namespace, the keys whose values differ since, with null for a deleted key. It covers the system
    state and the embedded rollups, and omits namespaces without a difference.
    - `resolved_heights`: those of all entries under the exec root, in order.
    - `roots`: by namespace, the `state_root` and `receipt_root` under the exec root. Each appears only
    if it differs since, and namespaces without a difference are omitted.
    - `commitment`: `batch_root`, `pending_root`, `outcome_root`, `exec_root`, `claims_root`,
    `next_validators_hash` and the `digest` of the block's commitment.
    """
SHARES_DESCRIPTION = """
    A block may have the further input `shares`, which lists encoded shares of validators (H7). Its `results` begin with
    those of its plaintexts (H8). If the shares do not suffice, the block is the last, and its output is only its
    `height` and `waiting`, which is true.
    """
FORK_DESCRIPTION = """
    No value of a forked rollup's upstream ever arrives (A56). A block that needs one is the last, and its output is
    only its `height` and `waiting`, which is true.
    """
UPGRADE_DESCRIPTION = """
    A block may have the further input `continuation`, an encoded genesis that continues the block before it. The node
    resumes under that genesis (U4), whose genesis block is then the block's parent.
    """
EXECUTOR_DESCRIPTION = """
    The node also executes the external rollup whose id is the input `executes`. Each block has the further output
    `executor`, with these fields:
    - `frozen`: whether the rollup is frozen (A12).
    - `state`: the rollup's whole state, or null if it is frozen or has not started.
    - `entry`: the `resolved_height` and the two roots that the executor computes, or null if `state` is null.
    - `disputes`: all disputes so far, oldest first, each with the `signers` (executor indices) of the certificate and
    either its `bundle` or the `height` of its roots.
    """


class Chain:
    """The specification's state, and the commitment of the latest block."""

    def __init__(self, genesis: Genesis, executes: RollupId | None = None, run_code: RunCode = refuse_code) -> None:
        self.state = make_genesis_state(genesis, Environment(run_code, plugins=PLUGIN_VMS))
        for rollup in genesis.pins:
            self.state.evms[rollup].is_awaited = is_covered
        self.header = genesis.header
        self.commitment = compute_commitment(self.state, self.header, ZERO_DIGEST)
        self.executor = None if executes is None else Executor(self.state, executes)

    @property
    def names(self) -> dict[RollupId, str]:
        """The name of each namespace in the current directory."""
        return {SYSTEM_NAMESPACE: SYSTEM_NAME, **self.state.rollups.names}

    def execute(
        self,
        items: list[bytes],
        get_shares: ShareSource,
        skipped_views: int = 0,
        is_lagging: bool = False,
        interval_ms: int = BLOCK_INTERVAL_MS,
    ) -> list[ItemResult]:
        """Execute the next block, or raise `InvalidError` if it lacks decryption shares or an upstream's value."""
        self.begin(skipped_views, is_lagging, interval_ms)
        return self.finish(self.apply(items, get_shares))

    def begin(self, skipped_views: int, is_lagging: bool, interval_ms: int) -> None:
        """Make the next header and begin its block."""
        parent = self.header
        height = self.header.height + 1
        epochs = self.state.epochs
        if parent.is_closing:
            parent = make_base_header(parent, epochs.committees[epochs.current].size)
        time_ms = parent.time_ms + interval_ms
        flags = compute_flags(parent, time_ms, epochs.closing_time_ms)
        if is_lagging:
            flags |= FLAG_LAGGING
        self.header = replace(
            parent,
            view=parent.view + 1 + skipped_views,
            height=height,
            parent_digest=parent.digest,
            parent_view=parent.view,
            time_ms=time_ms,
            flags=flags,
        )
        header = self.header
        begin_block(
            self.state, BlockPosition(height, header.time_ms, header.is_closing, header.view, parent.view, is_lagging)
        )

    def apply(self, items: list[bytes], get_shares: ShareSource) -> list[ItemResult]:
        """Apply the items of the block that has begun."""
        checked = [(item, check_item(item, self.state.amended_genesis)) for item in items]
        decryption = admit_encrypted_bundles(self.state, checked)
        return apply_items(self.state, checked, decryption, get_shares(decryption))

    def finish(self, item_results: list[ItemResult]) -> list[ItemResult]:
        """End the block, and return the results of its items followed by those of its deliveries."""
        results = sort_results(item_results + end_block(self.state))
        self.commitment = compute_commitment(self.state, self.header, self.commitment.digest)
        if self.executor is not None:
            admitted = [self.state.items[result.index][1] for result in results if result.status is Status.COMMIT]
            self.executor.audit_block(item for item in admitted if isinstance(item, ExecutorCertificate))
        return results

    def render_states(self) -> dict[str, Json]:
        """Return the system state and the states of the embedded rollups."""
        states = {SYSTEM_NAMESPACE: self.state.system_state, **self.state.states}
        external = self.state.rollups.external
        return {self.names[key]: _render_state(state) for key, state in states.items() if key not in external}

    def render_roots(self) -> dict[str, Json]:
        """Return the roots under the exec root."""
        return {self.names[entry.namespace]: _render_roots(entry) for entry in list_execution_entries(self.state)}

    def render_commitment(self) -> Json:
        """Return the roots and the digest of the commitment."""
        fields = "batch_root pending_root outcome_root exec_root claims_root next_validators_hash digest"
        return {field: to_hex(getattr(self.commitment, field)) for field in fields.split()}


def run_genesis(given: Json) -> Json:
    """Return the system state, the roots and the commitment of height 0."""
    try:
        chain = Chain(decode(from_hex(given["genesis"]), Genesis))
    except InvalidError:
        return {"valid": False}
    system = chain.render_states()[SYSTEM_NAME]
    return {"valid": True, "system": system, "roots": chain.render_roots(), "commitment": chain.render_commitment()}


def run_blocks(given: Json) -> Json:
    """Execute the blocks and report on the listed ones."""
    chain = Chain(decode(from_hex(given["genesis"]), Genesis), given.get("executes"), read_results(given))
    reports = []
    for block in given["blocks"]:
        reports.append(run_until(chain, block))
        if chain.executor is not None:
            reports[-1]["executor"] = _render_executor(chain.state, given["executes"], chain.executor.disputes)
    return {"blocks": reports}


def run_until(chain: Chain, block: Json) -> Json:
    """Execute a listed block and the empty ones before it, and report on them."""
    state = chain.state
    states = chain.render_states()
    roots = chain.render_roots()
    decisions = []
    published = []
    for height in range(state.height + 1, block["height"] + 1):
        is_listed = height == block["height"]
        items = [from_hex(item["bytes"]) for item in block["items"]] if is_listed else []
        if is_listed and "continuation" in block:
            resume(state, decode(from_hex(block["continuation"]), Genesis))
            chain.header = state.amended_genesis.header
        try:
            results = chain.execute(
                items,
                read_shares(block),
                skipped_views=block.get("skipped_views", 0) if is_listed else 0,
                is_lagging=block.get("is_lagging", False),
                interval_ms=block.get("interval_ms", BLOCK_INTERVAL_MS),
            )
        except InvalidError:
            return {"height": height, "waiting": True}
        decisions += [{"height": height, **_render_outcome(decision)} for decision in state.decisions]
        published += state.published
    return {
        "height": block["height"],
        "results": [_render_outcome(result) for result in results],
        "decisions": decisions,
        "pending": [
            {"id": to_hex(entry.item_id), "used_ticks": entry.used_ticks if entry.is_undecided else None}
            for entry in list_unresolved(state)
        ],
        "published": [
            {"rollup": chain.names[rollup], "signer": to_hex(signer), "entry": to_hex(entry)}
            for rollup, signer, entry in sorted(published, key=lambda publication: publication[0])
        ],
        "changes": _find_changes(states, chain.render_states()),
        "resolved_heights": [entry.resolved_height for entry in list_execution_entries(state)],
        "roots": _find_changes(roots, chain.render_roots()),
        "commitment": chain.render_commitment(),
    }


def _find_changes(before: Mapping[str, Json], after: Mapping[str, Json]) -> Json:
    changes = {}
    for name, new in after.items():
        old = before.get(name, {})
        if new != old:
            changes[name] = {key: new.get(key) for key in sorted(old | new) if old.get(key) != new.get(key)}
    return changes


def _render_executor(state: ChainState, rollup: RollupId, certificates: list[ExecutorCertificate]) -> Json:
    disputes: list[Json] = []
    for certificate in certificates:
        attested = certificate.attestation
        if certificate.verdicts:
            disputes.append({"bundle": to_hex(certificate.verdicts[0].bundle_id), "signers": list(certificate.signers)})
        else:
            disputes.append({"height": attested.height, "signers": list(certificate.signers)})
    if rollup in state.frozen or rollup not in state.base:
        return {"frozen": rollup in state.frozen, "state": None, "entry": None, "disputes": disputes}
    own = compute_execution_entry(state, rollup)
    entry = {"resolved_height": own.resolved_height, **_render_roots(own)}
    return {"frozen": False, "state": _render_state(state.states[rollup]), "entry": entry, "disputes": disputes}


def _render_outcome(result: ItemResult | Decision) -> Json:
    return {"id": to_hex(result.item_id), "status": result.status.name, "reason": result.reason, "fee": str(result.fee)}


def _render_roots(entry: ExecutionEntry) -> Json:
    return {field: to_hex(getattr(entry, field)) for field in ("state_root", "receipt_root")}


def _render_state(state: State) -> Json:
    return {key: to_hex(value) if isinstance(value, bytes) else str(value) for key, value in sorted(state.items())}

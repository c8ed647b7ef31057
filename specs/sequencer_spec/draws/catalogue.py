"""The list of all draws."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial

from sequencer_spec.draws import functions, proofs
from sequencer_spec.draws.corruption import corrupt
from sequencer_spec.draws.logs.blocks import draw_log
from sequencer_spec.draws.logs.network import Feature, list_extensions
from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.discovery import find_handlers
from sequencer_spec.generators.extensions import add_prerequisites, find_in_input
from sequencer_spec.proofs import AbsenceProof, InclusionProof, ListProof, Receipt, StateProof
from sequencer_spec.types.extension import Extension


@dataclass(frozen=True)
class Draw:
    """One way to draw inputs for a handler."""

    handler: str
    name: str
    """What the inputs contain. It is unique within the handler."""
    sections: str
    """The ids of the sections at which the inputs aim, separated by spaces."""
    make_input: Callable[[Sampler], Json]
    weight: int = 8
    """The relative number of cases, which is higher for cheap ones."""
    is_default: bool = True
    """Whether the default conformance run has `weight` cases of this draw. It leaves out most of the slow ones."""
    extensions: tuple[Extension, ...] = ()
    """The extensions that any of its inputs may need, including those on which they build."""

    @property
    def rules(self) -> tuple[str, ...]:
        return tuple(self.sections.split())


def _log(
    handler: str,
    name: str,
    rules: str,
    features: Feature,
    optional: Feature,
    weight: int = 1,
    *,
    is_default: bool = False,
) -> Draw:
    """Return a draw of logs that have early verdicts, all of `features` and some of the `optional` ones."""
    return Draw(
        handler=handler,
        name=name,
        sections=rules,
        make_input=lambda rng: draw_log(rng, features | Feature.EARLY_VERDICTS, optional).to_input(),
        weight=weight,
        is_default=is_default,
        extensions=list_extensions(features | optional),
    )


def _minimal_log(handler: str, name: str, rules: str, features: Feature, optional: Feature, weight: int = 1) -> Draw:
    """Return a draw for the default run, whose logs have no extension beyond those of their features."""
    return _log(handler, name, rules, features | Feature.MINIMAL, optional, weight, is_default=True)


def _histories(name: str, *extensions: Extension) -> list[Draw]:
    """Return the draws of epoch changes on networks with some of these extensions."""
    needed = add_prerequisites(extensions)
    rules = "E8 E9 E10" if Extension.STAKING in needed else "E8 E10"
    return [
        Draw("epoch_change", name, "E5", partial(proofs.draw_epoch_change, needed), extensions=needed),
        Draw("light_client", name, rules, partial(proofs.draw_light_client, needed), weight=24, extensions=needed),
    ]


def _file(handler: str, query: str, file_type: type) -> Draw:
    """Return a draw of the proof files of one type that answer a query about a random log."""
    make_input = partial(proofs.draw_proof_file, query, file_type)
    return Draw(handler, "proof from a log", "proofs#proof-files", make_input, weight=2)


def _corrupted(handler: str, field: str, rules: str, *extensions: Extension) -> Draw:
    """Return a draw that corrupts one field of a valid hand-written case that needs at most these extensions."""
    allowed = add_prerequisites(extensions)

    @cache
    def list_inputs() -> list[Json]:
        inputs = []
        for case in find_handlers()[handler].list_cases():
            needed = find_in_input(case.input).union(case.extensions)
            if not case.is_negative and field in case.input and needed.issubset(allowed):
                inputs.append(case.input)
        return inputs

    def make_input(rng: Sampler) -> Json:
        given = rng.choice(list_inputs())
        corrupted = given | {field: to_hex(corrupt(rng, from_hex(given[field])))}
        # A corrupted genesis can be a valid one with a further extension.
        return corrupted if find_in_input(corrupted).issubset(allowed) else given

    name = f"corrupted {field} of any network" if extensions == _ALL else f"corrupted {field}"
    return Draw(handler, name, rules, make_input, is_default=False, extensions=allowed)


_ALL = tuple(extension for extension in Extension if extension is not Extension.RPC)
_LOAD = Feature.EXTERNAL | Feature.CONGESTION
_CHANGES = Feature.EPOCHS | Feature.STAKING | Feature.DIRECTORY | Feature.INBOX
_BUILTIN = _LOAD | _CHANGES | Feature.OPTIMISTIC | Feature.EXECUTOR | Feature.ENCRYPTION
_CORE = _LOAD | Feature.EPOCHS

DRAWS = [
    _minimal_log(
        "execution_embedded", "embedded rollups", "A5 A8 A15 A19 N3", Feature.NONE, Feature.CONGESTION | Feature.EPOCHS
    ),
    _minimal_log("execution_external", "external rollups", "A8 A9 A13 A55", Feature.EXTERNAL, Feature.EPOCHS),
    _minimal_log(
        "execution_executor", "executed rollup", "A11 A12", Feature.EXTERNAL | Feature.EXECUTOR, Feature.EPOCHS
    ),
    _minimal_log("execution_prices", "congestion", "A3 A17 A25 A28 A54", _LOAD, Feature.EPOCHS, weight=2),
    _minimal_log("block_queries", "queries of the core", "proofs#proof-files", Feature.QUERIES, _CORE),
    # These logs have one extension, and those on which it builds.
    _minimal_log(
        "execution_staking",
        "repeated operations",
        "K1 K2 K3 K4 K5",
        Feature.STAKING | Feature.REPETITION,
        Feature.NONE,
        weight=4,
    ),
    _minimal_log("execution_directory", "only seats", "A50 A52", Feature.DIRECTORY | Feature.EXTERNAL, _CORE),
    _minimal_log("execution_upgrades", "only upgrades", "U4", Feature.UPGRADES, _CORE | Feature.STAKING),
    _minimal_log("execution_encrypted", "only encryption", "H5 H6 H8 H9", Feature.ENCRYPTION, _CORE),
    _minimal_log("execution_inbox", "only the bridge", "B4 B5 B8 S2", Feature.INBOX | Feature.EPOCHS, _LOAD),
    _minimal_log("execution_devnet", "only Ethereum", "A31 A32 A33 A34 A48", Feature.EVM, _CORE),
    _minimal_log("execution_development", "test controls", "A43 A44", Feature.EVM | Feature.CONTROLS, Feature.EPOCHS),
    _minimal_log(
        "execution_client_legs", "client rollups", "A58", Feature.CLIENTS | Feature.EXTERNAL, _CORE | Feature.EXECUTOR
    ),
    _minimal_log("execution_security", "only challenges", "W5 W6 W7 W8 W10", Feature.OPTIMISTIC, Feature.EXECUTOR),
    _minimal_log("execution_validity", "only proofs", "Z1 Z3 Z6", Feature.VALIDITY, Feature.EXECUTOR),
    # These logs mix extensions.
    _log("execution_staking", "staking", "E1 K1 K2 K3 K4 K5", Feature.STAKING, Feature.INBOX, weight=3),
    _log(
        handler="execution_directory",
        name="registration",
        rules="A50 A51 A52 A53",
        features=Feature.DIRECTORY,
        optional=_LOAD | Feature.INBOX | Feature.OPTIMISTIC,
        weight=2,
    ),
    _log("execution_inbox", "inbox", "B4 B5 B8 S2", Feature.INBOX | Feature.EPOCHS, _LOAD),
    _log("execution_encrypted", "encryption", "H5 H6 H8 H9", Feature.ENCRYPTION, _LOAD | Feature.STAKING),
    _log(
        handler="execution_security",
        name="optimistic rollups",
        rules="W5 W6 W7 W8 W10 W11 W12",
        features=Feature.OPTIMISTIC,
        optional=Feature.EXECUTOR | Feature.INBOX | Feature.EPOCHS,
        weight=2,
    ),
    _log(
        handler="execution_validity",
        name="validity rollups",
        rules="Z1 Z3 Z6",
        features=Feature.VALIDITY,
        optional=Feature.EXECUTOR | Feature.INBOX | Feature.DIRECTORY | Feature.UPGRADES,
    ),
    _log(
        handler="execution_devnet",
        name="EVM rollups",
        rules="A31 A32 A33 A34 A48",
        features=Feature.EVM,
        optional=Feature.CONGESTION | Feature.INBOX | Feature.EPOCHS,
    ),
    _log(
        handler="execution_wrappers",
        name="wrappers",
        rules="A36 A38 A47 A48 A57",
        features=Feature.EVM | Feature.EXTERNAL | Feature.EXECUTOR,
        optional=Feature.CONGESTION | Feature.INBOX | Feature.OPTIMISTIC,
    ),
    _log("execution_devnet", "registration with an EVM", "A51 A53", Feature.DIRECTORY | Feature.EVM, Feature.INBOX),
    _log(
        handler="execution_upgrades",
        name="upgraded optimistic rollups",
        rules="U4",
        features=Feature.UPGRADES | Feature.OPTIMISTIC,
        optional=Feature.EPOCHS | Feature.EXECUTOR,
    ),
    _log("execution_upgrades", "all features without an EVM", "U4", Feature.UPGRADES, _BUILTIN, is_default=True),
    _log(
        handler="execution_upgrades",
        name="all features with an EVM",
        rules="U4",
        features=Feature.UPGRADES | Feature.EVM,
        optional=_BUILTIN,
        is_default=True,
    ),
    _log(
        handler="block_queries",
        name="queries without an EVM",
        rules="proofs#proof-files",
        features=Feature.QUERIES,
        optional=_LOAD | _CHANGES | Feature.OPTIMISTIC,
    ),
    _log(
        "block_queries", "queries with an EVM", "proofs#proof-files", Feature.QUERIES | Feature.EVM, Feature.DIRECTORY
    ),
    _log(
        handler="block_queries",
        name="queries of a watcher",
        rules="W10 W13",
        features=Feature.QUERIES | Feature.OPTIMISTIC | Feature.EXECUTOR,
        optional=Feature.EPOCHS,
    ),
    Draw("thresholds", "weighted signers", "G1", functions.draw_thresholds, weight=24),
    Draw("leader_schedule", "weighted leaders", "E7", functions.draw_leader_schedule),
    Draw("batch_order", "uneven lanes", "O3", functions.draw_batch_order),
    Draw("signed_height", "intervals", "E2", functions.draw_signed_height),
    Draw("lane_throttling", "useless items", "L9", functions.draw_lane_throttling),
    Draw(
        "lane_throttling",
        "items of extensions",
        "L9",
        partial(functions.draw_lane_throttling, has_extensions=True),
        extensions=_ALL,
    ),
    Draw("state_price", "growth", "A54", functions.draw_state_price),
    Draw("merkle_list", "elements", "encoding#merkle-lists", functions.draw_merkle_list),
    Draw("state_tree", "entries", "encoding#state-tree", functions.draw_state_tree),
    Draw("state_tree_updates", "updates", "encoding#state-tree", functions.draw_state_tree_updates),
    Draw("sum_tree_updates", "updates", "S11", functions.draw_sum_tree_updates, weight=4),
    Draw("inbox_ranges", "entries", "B3 B4", functions.draw_inbox_ranges, extensions=(Extension.BRIDGE,)),
    Draw(
        "share_allocation", "weighted shares", "H3", functions.draw_share_allocation, extensions=(Extension.ENCRYPTION,)
    ),
    Draw(
        "pvss_decryption", "shares", "H2", functions.draw_pvss_decryption, weight=4, extensions=(Extension.ENCRYPTION,)
    ),
    Draw(
        "validity_statement",
        "payments",
        "Z2 Z4",
        functions.draw_validity_statement,
        weight=1,
        extensions=add_prerequisites([Extension.VALIDITY_PROOFS]),
    ),
    Draw("vote_certificate", "weighted signers", "C2 G1", proofs.draw_vote_certificate),
    Draw("commitment_certificate", "weighted signers", "E2 G1", proofs.draw_commitment_certificate),
    *_histories("one committee"),
    *_histories("changing committees", Extension.STAKING),
    *_histories("checkpoints and continuations", Extension.BRIDGE, Extension.UPGRADES),
    Draw("fork_detection", "weighted signers", "E12", proofs.draw_fork_detection, weight=4),
    Draw("current_state", "ages", "E11", proofs.draw_current_state),
    _file("inclusion_proof", "inclusion", InclusionProof),
    _file("receipt_proof", "outcome", Receipt),
    _file("state_proof", "state", StateProof),
    _file("list_proof", "list", ListProof),
    _file("absence_proof", "list", AbsenceProof),
    _corrupted("receipt_proof", "file", "proofs#proof-files"),
    _corrupted("absence_proof", "file", "proofs#proof-files"),
    _corrupted("effects_proof", "file", "proofs#proof-files", Extension.ETHEREUM),
    _corrupted("executor_certificate", "file", "proofs#proof-files"),
    _corrupted("solvency_proof", "file", "S8"),
    _corrupted("solvency_proof", "file", "S8", *_ALL),
    _corrupted("data_proof", "proof", "proofs#data-proofs"),
    _corrupted("directory_proof", "directory", "A50", Extension.DIRECTORY),
    _corrupted("export", "export", "U2", Extension.UPGRADES),
    _corrupted("export", "export", "U2", *_ALL),
    _corrupted("export", "continuation", "U3", Extension.UPGRADES),
    _corrupted("export", "continuation", "U3", *_ALL),
    _corrupted("snapshot_form", "snapshot", "R2"),
    _corrupted("evidence", "file", "objects#evidence"),
    _corrupted("merkle_path", "path", "encoding#merkle-lists"),
    _corrupted("tree_proof", "proof", "encoding#state-tree"),
    _corrupted("pvss_verification", "ciphertext", "H1", Extension.ENCRYPTION),
    _corrupted("genesis", "genesis", "genesis#genesis"),
    _corrupted("extended_genesis", "genesis", "genesis#genesis", *_ALL),
    _corrupted("item_check", "item", "A3"),
    _corrupted("item_check", "item", "A3", *_ALL),
    _corrupted("evm_item_check", "item", "A29", Extension.ETHEREUM),
    _corrupted("evm_item_check", "item", "A29", *_ALL),
    _corrupted("object_decoding", "bytes", "encoding#encoding"),
    _corrupted("node_object_decoding", "bytes", "encoding#encoding"),
    _corrupted("node_object_decoding", "bytes", "encoding#encoding", *_ALL),
    _corrupted("peer_message", "bytes", "messages#peer-messages"),
    _corrupted("peer_message", "bytes", "messages#peer-messages", *_ALL),
]

"""The only ways in which the kinds of Ethereum rollup may differ.

The tests excuse what this list names and nothing else, and they show that each entry is a real difference. After a
change, update the table in the specification:

    uv run python -m tests.integration.kinds.differences
"""

import re
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from fnmatch import fnmatchcase

from tests.integration.kinds import mismatches, observations
from tests.integration.kinds.chains import Chain
from tests.support.repository import ROOT

DOCUMENT = ROOT / "specs/node/eth-rpc.md"
TABLE_HEADER = "| | Embedded `evm` | `evm` on executors | `geth` |\n|---|---|---|---|\n"
EXTERNAL = ("attested", "geth")


@dataclass(frozen=True)
class Difference:
    """A row of the guide's table, with its evidence and with what it excuses in the other tests."""

    topic: str
    embedded: str
    attested: str
    geth: str
    _: KW_ONLY
    kinds: tuple[str, ...]
    """The kinds that deviate. The excuses apply only to them."""
    observe: Callable[[Chain], object] | None = None
    """An experiment that shows the difference. A row that has `methods` needs none."""
    observed: tuple[object, ...] = ()
    """The experiment's result on each kind."""
    methods: tuple[str, ...] = ()
    """Shell patterns for the methods that these kinds lack."""
    checks: tuple[str, ...] = ()
    """The beginnings of the names of the checks in `compat.mjs` that they fail."""
    excuse: mismatches.Excuse | None = None
    """Recognizes the parts of an answer that may differ from that of an embedded rollup."""


AUTHORIZATIONS = Difference(
    "Transactions of type 4 (EIP-7702)",
    "Yes",
    "Yes",
    "Refused",
    kinds=("geth",),
    observe=observations.accepts_authorizations,
    observed=(True, True, False),
    checks=("transactions: EIP-7702", "transactions: eth_estimateGas applies an authorization list"),
)
DIFFERENCES = (
    Difference(
        "An aborted bundle",
        "Consumes nonces and gas",
        "Leaves no trace",
        "Leaves no trace",
        kinds=EXTERNAL,
        observe=observations.count_nonces_of_an_abort,
        observed=(1, 0, 0),
        excuse=mismatches.is_gas_of_an_abort,
    ),
    Difference(
        "The pending nonce, while a bundle is undecided",
        "Counts the bundle",
        "Does not count it. A transaction that loses the same nonce is `replaced`.",
        "Does not count it. A transaction that loses the same nonce is `replaced`.",
        kinds=EXTERNAL,
        observe=observations.counts_a_waiting_bundle,
        observed=(True, False, False),
    ),
    Difference(
        "Mailbox messages",
        "Found while the bundle runs",
        "Declared in advance",
        "Declared in advance",
        kinds=EXTERNAL,
        observe=observations.find_outcome_of_a_changed_message,
        observed=("", "NO:attested:MESSAGE_MISMATCH@legs[0]", "NO:geth:MESSAGE_MISMATCH@legs[0]"),
    ),
    Difference(
        "Declared conditions",
        "Yes",
        "Use `require` in a leg",
        "Use `require` in a leg",
        kinds=EXTERNAL,
        observe=observations.accepts_conditions,
        observed=(True, False, False),
        methods=("eth_sendRawTransactionConditional",),
    ),
    Difference(
        "[Cross-chain calls](#cross-chain-calls)",
        "Yes",
        "No",
        "No",
        kinds=EXTERNAL,
        observe=observations.can_call_another_chain,
        observed=(True, False, False),
    ),
    Difference(
        "Blocks",
        "One per height with transactions, and empty ones. A devnet mines as anvil does.",
        "One per bundle or transaction",
        "At most one per second, and none while idle",
        kinds=EXTERNAL,
        observe=observations.shares_blocks,
        observed=(False, False, True),
        excuse=mismatches.is_layout_of_blocks,
    ),
    Difference(
        "The lowest base fee",
        "1 gwei",
        "1 gwei",
        "A few wei",
        kinds=("geth",),
        observe=observations.has_base_fee_below_one_gwei,
        observed=(False, False, True),
        excuse=mismatches.depends_on_base_fee,
    ),
    Difference(
        "Simulating a bundle that offers less than the base fee",
        "Yes",
        "Refused",
        "Refused",
        kinds=EXTERNAL,
        observe=observations.simulates_a_bundle_below_the_base_fee,
        observed=(True, False, False),
        excuse=mismatches.is_refusal_of_a_low_fee,
    ),
    Difference(
        "`PREVRANDAO`",
        "Changes, but is predictable",
        "Changes, but is predictable",
        "Zero",
        kinds=("geth",),
        observe=observations.has_prevrandao,
        observed=(True, True, False),
    ),
    Difference(
        "The most gas of a transaction or bundle",
        "`evm_max_item_gas`",
        "8,000,000",
        "8,000,000",
        kinds=EXTERNAL,
        observe=observations.accepts_more_than_eight_million_gas,
        observed=(True, False, False),
        checks=("transactions: a gas limit of 2^24",),
    ),
    Difference(
        "Transactions without a chain id",
        "Only on a development network",
        "Refused",
        "Refused",
        kinds=EXTERNAL,
        observe=observations.accepts_no_chain_id,
        observed=(True, False, False),
        checks=("transactions: keyless deployment",),
    ),
    AUTHORIZATIONS,
    Difference(
        "Fields of a receipt that explain a failure",
        "`abortReason`, `revertData`",
        "`revertData`",
        "None",
        kinds=EXTERNAL,
        observe=observations.list_explanations_of_a_revert,
        observed=({"abortReason", "revertData"}, {"revertData"}, set()),
        excuse=mismatches.is_extra_receipt_field,
    ),
    Difference(
        "Error messages",
        "geth's key phrases",
        "geth's key phrases",
        "geth's full text. Of two faults, it may name the other.",
        kinds=("geth",),
        observe=observations.describe_stack_underflow,
        observed=("stack underflow", "stack underflow", "stack underflow (0 <=> 1)"),
        excuse=mismatches.is_wording,
    ),
    Difference(
        "Details of the named tracers, such as error names, log indices and code hashes",
        "As in reth",
        "As in reth",
        "As in geth",
        kinds=("geth",),
        observe=observations.describe_revert_in_a_flat_trace,
        observed=("Reverted", "Reverted", "execution reverted"),
        excuse=mismatches.is_detail_of_a_tracer,
    ),
    Difference(
        "What a failed instruction adds to an access list or prestate",
        "Its storage slot",
        "Its storage slot",
        "The address that it would create",
        kinds=("geth",),
        observe=observations.lists_a_slot_for_which_the_gas_ran_out,
        observed=(True, True, False),
        excuse=mismatches.is_access_of_a_failed_instruction,
    ),
    Difference(
        "Traces of opcodes",
        "Yes",
        "Yes",
        "Use `cast run`",
        kinds=("geth",),
        observe=observations.lists_opcodes,
        observed=(True, True, False),
        checks=("tracing: the default tracer",),
    ),
    Difference(
        "`eth_simulateV1`",
        "Yes",
        "Yes",
        "Use `seq_simulateRawBundle`",
        kinds=("geth",),
        methods=("eth_simulateV1",),
        checks=("simulation: eth_simulateV1",),
    ),
    Difference(
        "The range of `eth_getLogs`",
        "100,000 blocks with logs",
        "100,000 blocks with logs",
        "10,000 blocks",
        kinds=("geth",),
        observe=observations.refuses_logs_of_many_blocks,
        observed=(False, False, True),
    ),
    Difference(
        "Parity's `trace_` methods and Otterscan",
        "Yes",
        "Yes",
        "No",
        kinds=("geth",),
        methods=("trace_*", "ots_*", "erigon_getHeaderByNumber"),
        checks=("tracing: trace_transaction", "tracing: the Otterscan API"),
    ),
    Difference(
        "`eth_getProof`",
        "No",
        "No",
        "Yes",
        kinds=("embedded", "attested"),
        methods=("eth_getProof",),
        checks=("state: eth_getProof",),
    ),
    Difference(
        "Test controls and unlocked accounts",
        "On a devnet",
        "No",
        "No",
        kinds=EXTERNAL,
        methods=(
            "anvil_*",
            "hardhat_*",
            "evm_*",
            "eth_sendTransaction",
            "eth_sendUnsigned*",
            "eth_requestAccounts",
            "*_sign*",
        ),
        checks=("accounts:", "controls:"),
    ),
)


def list_differences(kind: str) -> list[Difference]:
    """Return the differences in which this kind of rollup deviates."""
    return [difference for difference in DIFFERENCES if kind in difference.kinds]


def list_failing_checks(kind: str) -> list[str]:
    """Return the beginnings of the names of the checks in `compat.mjs` that this kind fails."""
    return [check for difference in list_differences(kind) for check in difference.checks]


def lacks_method(kind: str, method: str) -> bool:
    """Return whether this kind of rollup may lack an RPC method."""
    return any(fnmatchcase(method, pattern) for difference in list_differences(kind) for pattern in difference.methods)


def render_document() -> str:
    """Return the text of the document with a current table."""
    rows = "".join(f"| {row.topic} | {row.embedded} | {row.attested} | {row.geth} |\n" for row in DIFFERENCES)
    text, count = re.subn(re.escape(TABLE_HEADER) + r"(\|.*\n)*", TABLE_HEADER + rows, DOCUMENT.read_text())
    assert count == 1, "the document must have the table's header once"
    return text


if __name__ == "__main__":
    DOCUMENT.write_text(render_document())

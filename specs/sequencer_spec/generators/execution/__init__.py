"""Vectors for atomicity.md. Each case executes a list of blocks on a small genesis."""

from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.code_results import CODE_DESCRIPTION
from sequencer_spec.generators.execution import (
    accounting,
    admission,
    claims,
    client_legs,
    development,
    devnet,
    directory,
    early_verdicts,
    encrypted,
    epochs,
    executors,
    genesis,
    geth,
    inbox,
    operations,
    outcomes,
    plugins,
    prices,
    secured_rollups,
    staking,
    upgrades,
    validity,
    waiting,
    wrappers,
)
from sequencer_spec.generators.execution.run import (
    DESCRIPTION,
    EXECUTOR_DESCRIPTION,
    FORK_DESCRIPTION,
    SHARES_DESCRIPTION,
    UPGRADE_DESCRIPTION,
    run_blocks,
    run_genesis,
)
from sequencer_spec.generators.execution.scenario import Suite
from sequencer_spec.generators.plugins import PLUGIN_DESCRIPTION

_FORMAT = "All handlers execution_* except execution_genesis compute the same function." + DESCRIPTION
_GENESIS = """
    The state at height 0. Input: `genesis` is an encoded genesis.
    Output: `valid` says whether a node may start from it. If so, `system` is the system state, with amounts as decimal
    strings. `roots` has the `state_root` and `receipt_root` of each namespace under the exec root, by
    name. `commitment` has the five roots, `next_validators_hash` and the `digest` of the commitment of height 0.
    [plugins] The node has the plug-ins that `execution_plugins` describes.
    """


def _make_handler(name: str, subject: str, suite: Suite) -> Handler:
    """Return a handler whose cases have only the inputs and outputs of the common format."""
    return Handler(name, f"{subject}\n{_FORMAT}", run_blocks, suite.list_cases)


HANDLERS = [
    _make_handler("execution_operations", "The operations of the built-in VMs.", operations.OPERATIONS),
    _make_handler("execution_conditions", "The conditions of legs.", operations.CONDITIONS),
    _make_handler(
        "execution_failure_order", "The revert code of a bundle that fails in several ways.", operations.FAILURES
    ),
    _make_handler("execution_admission", "Admission checks and replay protection.", admission.ADMISSION),
    _make_handler("execution_limits", "The limits on pending items and on transfers in flight.", admission.LIMITS),
    _make_handler("execution_embedded", "Outcomes, deps and data entries on embedded rollups.", outcomes.EMBEDDED),
    _make_handler("execution_external", "Outcomes of bundles that wait for external rollups.", outcomes.EXTERNAL),
    _make_handler("execution_certificates", "Executor certificates and their assumptions.", outcomes.CERTIFICATES),
    _make_handler("execution_early_verdicts", "Versions and early certificates.", early_verdicts.EARLY_VERDICTS),
    _make_handler("execution_timeouts", "Deadlines and the suspension of rollups.", waiting.TIMEOUTS),
    _make_handler("execution_blocking", "The bound and the price of waiting, and no_wait.", waiting.BLOCKING),
    _make_handler("execution_fees", "Fees, state growth and system items.", accounting.FEES),
    _make_handler("execution_prices", "The prices of state, slots and keys.", prices.PRICES),
    _make_handler("execution_staking", "Stakes, registrations, elections, slashing and unbonding.", staking.STAKING),
    _make_handler("execution_claims", "The claims of closing blocks.", claims.CLAIMS),
    _make_handler("execution_transfers", "Transfers and reserves.", accounting.TRANSFERS),
    _make_handler("execution_inbox", "Ranges of the L1 inbox, deposits and forced items.", inbox.INBOX),
    _make_handler("execution_directory", "The registration of rollups and the keys of executors.", directory.DIRECTORY),
    _make_handler("execution_epochs", "Closing blocks, and what carries over to the next epoch.", epochs.EPOCHS),
    Handler(
        "execution_executor",
        f"What an executor knows about its rollup.\n{_FORMAT}{EXECUTOR_DESCRIPTION}",
        run_blocks,
        executors.EXECUTOR.list_cases,
    ),
    Handler(
        "execution_wrappers",
        f"Wrappers and mixed bundles.\n{_FORMAT}{EXECUTOR_DESCRIPTION}{CODE_DESCRIPTION}",
        run_blocks,
        wrappers.WRAPPERS.list_cases,
    ),
    Handler(
        "execution_security",
        f"Optimistic rollups.\n{_FORMAT}{EXECUTOR_DESCRIPTION}{CODE_DESCRIPTION}",
        run_blocks,
        secured_rollups.list_cases,
    ),
    Handler(
        "execution_validity",
        f"Validity rollups.\n{_FORMAT}{UPGRADE_DESCRIPTION}{EXECUTOR_DESCRIPTION}{validity.PROOF_DESCRIPTION}",
        run_blocks,
        validity.VALIDITY.list_cases,
    ),
    Handler(
        "execution_encrypted",
        f"Encrypted bundles and their plaintexts.\n{_FORMAT}{SHARES_DESCRIPTION}",
        run_blocks,
        encrypted.list_cases,
    ),
    Handler(
        "execution_devnet",
        f"Built-in rollups beside EVM rollups, as in the default devnet.\n{_FORMAT}{CODE_DESCRIPTION}",
        run_blocks,
        devnet.DEVNET.list_cases,
    ),
    Handler(
        "execution_development",
        f"Development networks and their test controls.\n{_FORMAT}{FORK_DESCRIPTION}{CODE_DESCRIPTION}",
        run_blocks,
        development.DEVELOPMENT.list_cases,
    ),
    Handler(
        "execution_clients",
        "Geth rollups. The executor has no geth, so it disputes no verdict or receipt root, and its own is zero."
        f"\n{_FORMAT}{EXECUTOR_DESCRIPTION}",
        run_blocks,
        geth.GETH_BLOCKS.list_cases,
    ),
    Handler(
        "execution_client_legs",
        "Client rollups. The executor has no client, so it disputes no verdict or receipt root, and its own is zero."
        f"\n{_FORMAT}{EXECUTOR_DESCRIPTION}",
        run_blocks,
        client_legs.CLIENT_LEGS.list_cases,
    ),
    Handler(
        "execution_plugins", f"Plug-in VMs.\n{_FORMAT}{PLUGIN_DESCRIPTION}", run_blocks, plugins.PLUGINS.list_cases
    ),
    Handler(
        "execution_upgrades",
        f"The first blocks of continuations.\n{_FORMAT}{UPGRADE_DESCRIPTION}{EXECUTOR_DESCRIPTION}"
        f"{SHARES_DESCRIPTION}{CODE_DESCRIPTION}",
        run_blocks,
        upgrades.UPGRADES.list_cases,
    ),
    Handler("execution_genesis", _GENESIS, run_genesis, genesis.list_cases),
]

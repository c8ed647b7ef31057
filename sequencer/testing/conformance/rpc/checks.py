"""The list of all black-box checks."""

from functools import partial

from sequencer.testing.conformance.results import CaseFailed, Check
from sequencer.testing.conformance.rpc import bundles, chain, errors, evm
from sequencer.testing.conformance.rpc.client import CheckingClient, RpcCheck
from sequencer_spec.encoding import InvalidError

GROUPS = {"errors": errors.CHECKS, "bundles": bundles.CHECKS, "evm": evm.CHECKS, "chain": chain.CHECKS}
"""The checks by group, whose name serves as their handler name.

The chain comes last, so that its latest blocks are not empty.
"""


def bind_checks(client: CheckingClient) -> list[Check]:
    """Return the checks of one node."""
    return [
        Check(group, check.name, tuple(check.rules.split()), partial(_run, check, client))
        for group, checks in GROUPS.items()
        for check in checks
    ]


def _run(check: RpcCheck, client: CheckingClient) -> None:
    try:
        check.run(client)
    except InvalidError as error:
        raise CaseFailed(f"the specification rejects an object from the node: {error}") from None

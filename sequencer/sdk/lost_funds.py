"""Refuse what would put funds where nobody can get them back. Nodes accept all of it, so only a client can object.

Ether on a rollup is due to that rollup's recovery address after a freeze, unless its account has a payee of its own
(S2). No upgrade can add a recovery address (U3). The pools of the built-in `amm` VM issue no shares. An address that is
not a public key cannot sign.
"""

from msgspec import structs

from sequencer.api.typed_addresses import ACCOUNT_ADDRESS_BYTES, require_owner
from sequencer.protocol.chain.directory import RollupRequest
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.bundle import PAY, TRANSFER_SEAT, Leg, Operation
from sequencer.vm.builtin.transfer import ADDRESS_POSITIONS
from sequencer.vm.registry import has_balances, is_builtin

DONATE_LIQUIDITY = "donate_liquidity"
"""The name under which a user asks for `add_liquidity`, knowing that nothing returns the funds."""
RECIPIENT_POSITIONS = {name: position for name, position in ADDRESS_POSITIONS.items() if name != "read_balance"}
"""The index of the argument that names the recipient, for each operation of a rollup that has one."""
SYSTEM_RECIPIENT_POSITIONS = {PAY: 0, TRANSFER_SEAT: 2}


def lacks_recovery_address(genesis: Genesis, rollup: Rollup | RollupRequest) -> bool:
    """Return whether ether on a rollup could have no payee. The ether of a vault has that of the escrow chain (A57)."""
    holds_ether = has_balances(rollup) or (rollup.is_ethereum and rollup.supports.takes_deposits)
    return genesis.l1 is not None and holds_ether and not any(rollup.recovery_address)


def check_operations(genesis: Genesis, leg: Leg, field: str) -> Leg:
    """Return a leg with `add_liquidity` in place of `DONATE_LIQUIDITY`.

    Raises:
        LocalError: An operation would pay an address that nobody can own, lock funds in a pool outside a devnet, or
            bring ether to a rollup that has no recovery address.
    """
    rollups = {rollup.id: rollup for rollup in genesis.rollups}
    rollup = rollups.get(leg.rollup)
    if rollup is None or not has_balances(rollup):
        return leg
    operations = []
    for index, operation in enumerate(leg.operations):
        path = f"{field}.operations[{index}]"
        _check_recipient(operation, RECIPIENT_POSITIONS.get(operation.name), path)
        match operation:
            case Operation("add_liquidity", _) if is_builtin(rollup) and not genesis.is_development:
                remedy = f"to give them away for good, name the operation {DONATE_LIQUIDITY!r}"
                raise LocalError(f"{path}: nothing can take funds out of a pool again; {remedy}", check="leg.pool")
            case Operation("mint", (str(asset), *_)) if asset == ETHER:
                _check_destination(genesis, rollup, path)
            case Operation("send", (int(destination), str(asset), *_)) if asset == ETHER and destination in rollups:
                _check_destination(genesis, rollups[destination], path)
        is_donation = operation.name == DONATE_LIQUIDITY and is_builtin(rollup)
        operations.append(Operation("add_liquidity", operation.arguments) if is_donation else operation)
    return structs.replace(leg, operations=tuple(operations))


def check_system_operation(operation: Operation, path: str) -> None:
    """Raise `LocalError` if a system operation gives fee units or a seat to an address that nobody can own."""
    _check_recipient(operation, SYSTEM_RECIPIENT_POSITIONS.get(operation.name), path)


def _check_recipient(operation: Operation, position: int | None, path: str) -> None:
    """Check an operation's recipient. One that is missing or malformed makes the operation fail, which is harmless."""
    if position is not None and position < len(operation.arguments):
        recipient = operation.arguments[position]
        if isinstance(recipient, bytes) and len(recipient) == ACCOUNT_ADDRESS_BYTES:
            require_owner(recipient, f"{path}.arguments[{position}]")


def _check_destination(genesis: Genesis, rollup: Rollup, path: str) -> None:
    if lacks_recovery_address(genesis, rollup):
        raise LocalError(f"{path}: {explain_missing_payee(rollup)}", check="rollup.recovery_address")


def explain_missing_payee(rollup: Rollup) -> str:
    """Say why ether must not go to a rollup without a recovery address, and where it can go instead."""
    remedy = "use another rollup"
    if rollup.supports.has_account_claims:
        owner = "an account without code" if rollup.is_ethereum else "an account that has an exit address"
        remedy += f", or deposit from the L1 to {owner}"
    return (
        f"{rollup.name} has no recovery address, so nobody might be able to collect this ether after a freeze; {remedy}"
    )

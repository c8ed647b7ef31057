"""A VM with named counters. Each step costs one gold, which the rollup's owner can collect."""

from collections.abc import Mapping

from sequencer import vm

LIMIT = 1_000
PROCEEDS = "pool/counter/gold"  # Keys of the form pool/<name>/<asset> hold funds that belong to no account.


def increment(context: vm.LegContext, arguments: tuple[vm.Value, ...]) -> None:
    """`increment(name, steps)` advances a counter and outputs its new `value`."""
    vm.expect_count(arguments, 2)
    name, steps = vm.parse_argument(arguments, 0, str), vm.parse_amount(arguments, 1)
    if not (name.isascii() and name.isalnum() and len(name) <= 32):
        raise vm.Revert("BAD_ARGUMENT", "a name of 1..32 letters and digits", repr(name))

    value = context.get_amount(f"counter/{name}") + steps
    if value > LIMIT:
        context.fail("LIMIT_REACHED", f"at most {LIMIT}", str(value))
    context.set(f"counter/{name}", value)
    context.set(f"updated_ms/{name}", context.block.time_ms)

    vm.debit(context, "gold", steps)
    context.set(PROCEEDS, context.get_amount(PROCEEDS) + steps)
    context.outputs["value"] = value


def collect(context: vm.LegContext, arguments: tuple[vm.Value, ...]) -> None:
    """`collect()` pays the proceeds to the owner, who must sign, and outputs their `amount`."""
    vm.expect_count(arguments, 0)
    owner = context.get_bytes("owner")
    if context.signer != owner:
        context.fail("NOT_OWNER", owner.hex(), context.signer.hex())

    amount = context.get_amount(PROCEEDS)
    context.set(PROCEEDS, 0)
    vm.credit(context, "gold", context.signer, amount)
    context.outputs["amount"] = amount


def make_genesis(accounts: Mapping[str, vm.Address]) -> dict[str, vm.StateValue]:
    """Make Alice the owner, and start one counter at 100."""
    return {"owner": accounts["alice"], "counter/visits": 100}


COUNTER = vm.VMDefinition(
    version="1",
    operations={
        **vm.KEY_VALUE_OPERATIONS,
        **vm.TRANSFER_OPERATIONS,
        "increment": increment,
        "collect": collect,
    },
    genesis=make_genesis,
)

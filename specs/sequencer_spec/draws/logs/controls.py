"""Draw the test controls of a development network."""

from sequencer_spec.draws.logs.ethereum import draw_evm_item
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import PAYEES, SENDERS, USERS
from sequencer_spec.encoding import encode
from sequencer_spec.generators.execution.scenario import op
from sequencer_spec.types import control


def add_control(log: Log) -> None:
    """Add any control, whole or in two fragments."""
    if not log.state.evms:
        return
    rng = log.rng
    payer = rng.choice(USERS)
    data = encode(_draw_control(log))
    entries = [data]
    if rng.option(0.15):
        cut = rng.randrange(len(data))
        entries = [encode(control.Fragment(7, 0, False, data[:cut])), encode(control.Fragment(7, 1, True, data[cut:]))]
    for entry in entries:
        log.add_system_item(payer, op("control"), [entry])


def _draw_control(log: Log) -> control.Control:
    rng = log.rng
    if rng.chance(0.15):
        items = tuple(draw_evm_item(log)[0] for _ in rng.parts(rng.randint(0, 3)))
        return control.MineItems(items, rng.choice(list(control.Trigger)))
    rollup = rng.choice(list(log.state.evms))
    edit = control.AccountEdit(
        address=rng.choice((*SENDERS, *PAYEES)),
        balance=rng.choice((None, rng.integer(0, 10**30).to_bytes(30))),
        nonce=rng.choice((None, rng.integer(0, 2**40))),
        storage=tuple((slot.to_bytes(32), rng.integer(0, 300).to_bytes(32)) for slot in range(rng.randint(0, 2))),
    )
    controls: list[control.Control] = [
        *(control.TakeSnapshot(number) for number in range(3)),
        *(control.RestoreSnapshot(number) for number in range(3)),
        control.EditAccounts(rollup, (edit,)),
        control.EditAccounts(rollup, (control.AccountEdit(rng.choice(SENDERS), nonce=rng.integer(0, 300)), edit)),
        control.IncreaseTime(rng.integer(0, 10**6)),
        control.SetTime(max(0, log.state.block.time_ms // 1_000 + rng.randint(-20, 100)), rng.chance(0.5)),
        control.Mine(rng.integer(1, 5), rng.integer(0, 100)),
        control.SetMining(rng.chance(0.5), 750 * rng.integer(0, 5)),
        control.SetStep(rng.choice((None, rng.integer(0, 100)))),
        control.EditChain(
            rollup=rollup,
            coinbase=rng.choice((None, *PAYEES)),
            gas_limit=rng.choice((None, rng.integer(100_000, 2**24))),
            base_fee=rng.choice((None, rng.integer(0, 10**11))),
        ),
        control.Reset(),
    ]
    return rng.choice(controls)

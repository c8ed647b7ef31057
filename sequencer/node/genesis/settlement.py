"""Make a new network settle on an L1 contract."""

from msgspec import structs

from sequencer.node.genesis.evm_accounts import enable_withdrawals
from sequencer.node.genesis.vaults import install_vaults
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Config
from sequencer.protocol.errors import LocalError
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS
from sequencer.vm.builtin.assets import verify_genesis_assets

MIN_FREEZE_EPOCHS = 3


class FreezeDelayError(LocalError):
    """The freeze delay is too short for the length of an epoch."""

    reason = "usage"


def check_settlement(genesis: Genesis, freeze_delay_seconds: int | None) -> None:
    """Raise `LocalError` unless the genesis can have an L1 with this freeze delay. None is the default delay."""
    delay = freeze_delay_seconds or DEFAULT_FREEZE_DELAY_SECONDS
    if 1000 * delay < (minimum := MIN_FREEZE_EPOCHS * genesis.parameters.epoch_ms):
        problem = f"a working network could be frozen after {delay} s"
        raise FreezeDelayError(f"--freeze-delay: {problem}; allow at least {minimum / 1000:g} s, or shorten epochs")
    settled = structs.replace(genesis, l1=L1Config(1, bytes(20)))
    settled.verify()
    verify_genesis_assets(settled)


def name_contract(genesis: Genesis, config: L1Config, recovery_address: bytes, max_backed_wei: int = 0) -> Genesis:
    """Return a genesis that settles on this contract. `install_vaults` explains `max_backed_wei`."""
    rollups = []
    for rollup in genesis.rollups:
        state = enable_withdrawals(rollup.state) if rollup.is_ethereum and rollup.takes_deposits else rollup.state
        rollups.append(structs.replace(rollup, state=state, recovery_address=recovery_address))
    standard_state = enable_withdrawals(genesis.ethereum_state)
    settled = structs.replace(genesis, rollups=tuple(rollups), ethereum_state=standard_state, l1=config)
    return install_vaults(settled, max_backed_wei)

"""The capacity that validators provide for registered rollups, which each reserves for good (A51).

rollup_places    the places that are taken
rollup_budgets   the number of embedded EVM rollups, each of which has a gas budget
rollup_quotas    the sum of the state quotas, in bytes
"""

from sequencer.protocol.chain.directory import RollupRequest
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import Revert

BUDGETS_KEY = "rollup_budgets"
_PLACES_KEY = "rollup_places"
_QUOTAS_KEY = "rollup_quotas"


def reserve(system: Journal, genesis: Genesis, request: RollupRequest) -> None:
    """Reserve what a new rollup needs. Raise `Revert` if the registration rules leave too little."""
    rules = genesis.registration
    free_places = max(0, rules.places - system.get_amount(_PLACES_KEY))
    if request.places > free_places:
        expected = f"at most {free_places} places, until an upgrade raises --registered-places"
        raise Revert("DIRECTORY_FULL", expected, str(request.places))
    free_bytes = max(0, rules.state_bytes - system.get_amount(_QUOTAS_KEY))
    if request.state_quota > free_bytes:
        expected = f"a state quota of at most {free_bytes} bytes, until an upgrade raises --registered-state"
        raise Revert("QUOTA_FULL", expected, str(request.state_quota))
    if request.is_embedded_evm:
        rate = genesis.parameters.evm_gas_per_second
        free_gas = max(0, rules.gas_per_second - rate * system.get_amount(BUDGETS_KEY))
        if rate > free_gas:
            expected = f"at most {free_gas} further gas per second, until an upgrade raises --registered-gas"
            raise Revert("QUOTA_FULL", expected, str(rate))
    system.add(_PLACES_KEY, request.places)
    system.add(BUDGETS_KEY, int(request.is_embedded_evm))
    system.add(_QUOTAS_KEY, request.state_quota)

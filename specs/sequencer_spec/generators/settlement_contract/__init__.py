"""The vectors of l1-contract.md and of the handover (U5)."""

from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.settlement_contract.calls import DESCRIPTION, run_calls
from sequencer_spec.generators.settlement_contract.cases import list_cases
from sequencer_spec.types.extension import Extension

HANDLERS = [Handler("settlement_contract", DESCRIPTION, run_calls, list_cases, extensions=[Extension.BRIDGE])]

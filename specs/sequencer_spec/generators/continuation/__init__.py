"""The vectors of continuation.md."""

from sequencer_spec.generators.continuation import exports, first_state

HANDLERS = [exports.HANDLER, first_state.HANDLER]

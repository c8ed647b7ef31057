"""The JSON form of states."""

from sequencer_spec.continuation.states import States
from sequencer_spec.generators.case import Json, to_hex


def render_states(states: States) -> Json:
    """Return the entries by namespace id, with amounts as decimal strings."""
    return {
        str(namespace): {
            key: to_hex(value) if isinstance(value, bytes) else str(value)
            for key, value in sorted(states[namespace].items())
            if value
        }
        for namespace in sorted(states)
    }

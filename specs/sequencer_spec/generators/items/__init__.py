"""Vectors for what follows from an item and the genesis alone."""

from sequencer_spec.generators.items import checks, costs, limits

HANDLERS = [*checks.HANDLERS, *costs.HANDLERS, *limits.HANDLERS]

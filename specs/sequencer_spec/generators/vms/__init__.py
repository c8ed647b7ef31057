"""Vectors for the rules of single VMs."""

from sequencer_spec.generators.vms import forks, geth, legs

HANDLERS = [*forks.HANDLERS, *geth.HANDLERS, *legs.HANDLERS]

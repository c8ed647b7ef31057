"""Vectors for the rules of single VMs and their states."""

from sequencer_spec.generators.vms import forks, geth, legs, offers

HANDLERS = [*forks.HANDLERS, *geth.HANDLERS, *legs.HANDLERS, *offers.HANDLERS]

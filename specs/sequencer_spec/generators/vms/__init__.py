"""Vectors for the rules of single VMs and their states."""

from sequencer_spec.generators.vms import client_records, forks, geth, legs, offers

HANDLERS = [*client_records.HANDLERS, *forks.HANDLERS, *geth.HANDLERS, *legs.HANDLERS, *offers.HANDLERS]

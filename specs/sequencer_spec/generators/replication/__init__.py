"""The vectors for sync, the change of epochs, decryption shares and inbox ranges."""

from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.replication import followers, members
from sequencer_spec.generators.replication.steps import DESCRIPTION, run_steps

HANDLERS = [
    Handler("sync_steps", DESCRIPTION, run_steps, followers.list_cases),
    Handler("member_steps", DESCRIPTION, run_steps, members.list_cases),
]

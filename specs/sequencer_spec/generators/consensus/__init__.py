"""The vectors of lanes, consensus and block delivery."""

from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.consensus import (
    bounds,
    certificates,
    commitments,
    detection,
    epochs,
    fetches,
    finality,
    functions,
    histories,
    lanes,
    links,
    proposals,
    timers,
    votes,
)
from sequencer_spec.generators.consensus.steps import DESCRIPTION, FETCH_DESCRIPTION, run_steps

HANDLERS = [
    Handler("certificate_steps", DESCRIPTION, run_steps, certificates.list_cases),
    Handler("epoch_steps", DESCRIPTION, run_steps, epochs.list_cases),
    Handler("lane_steps", DESCRIPTION, run_steps, lanes.list_cases),
    Handler("link_steps", DESCRIPTION, run_steps, links.list_cases),
    Handler("proposal_steps", DESCRIPTION, run_steps, proposals.list_cases),
    Handler("timer_steps", DESCRIPTION, run_steps, timers.list_cases),
    Handler("vote_steps", DESCRIPTION, run_steps, votes.list_cases),
    Handler("bound_steps", DESCRIPTION, run_steps, bounds.list_cases),
    Handler("detection_steps", DESCRIPTION, run_steps, detection.list_cases),
    Handler("fetch_steps", DESCRIPTION + FETCH_DESCRIPTION, run_steps, fetches.list_cases),
    commitments.HANDLER,
    *finality.HANDLERS,
    *histories.HANDLERS,
    *functions.HANDLERS,
]

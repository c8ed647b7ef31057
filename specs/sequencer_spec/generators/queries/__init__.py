"""Vectors for what a node derives from executed blocks: proofs, verdicts, assertions and challenges."""

from sequencer_spec.generators.case import Handler
from sequencer_spec.generators.code_results import CODE_DESCRIPTION
from sequencer_spec.generators.queries.answers import DESCRIPTION, run_queries
from sequencer_spec.generators.queries.cases import QUERIES

HANDLERS = [Handler("block_queries", DESCRIPTION + CODE_DESCRIPTION, run_queries, QUERIES.list_cases)]

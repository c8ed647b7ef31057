"""Generate the conformance vectors and the coverage table: `python -m sequencer_spec.generators [HANDLER...]`.

Each module or subpackage that exports `HANDLERS`, a list of `case.Handler`, contributes one vector file per handler.
"""

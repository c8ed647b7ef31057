"""The report with which the simulator, `chaos`, `Checker` and the pytest fixture explain a run.

A *finding* is one violated rule. `model` holds the findings and their context, and summarizes them for a terminal.
`page` renders them as HTML with the drawings of `figures`, and `storage` names the directory that keeps a failed run.
"""

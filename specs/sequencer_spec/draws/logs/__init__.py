"""Draw a genesis and a log of blocks for the handlers `execution_*` and `block_queries`.

The specification executes the log while it is drawn, so that items can refer to the state and aim at its limits. An
*action* is a function that adds a few items to the open block, or none if the state offers nothing to act on.
`blocks.draw_log` gives the actions other weights in every log, because a log with few kinds of items reaches
deeper states.
"""

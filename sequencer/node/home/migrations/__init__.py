"""Convert a stopped node's home from an earlier store format to that of this program (specs/node/store.md).

The store format covers every file of a home, including its settings. The network plays no part in a change of it.

    steps     What each format has changed. A release that changes a file or a setting adds a step there.
    runner    Applies the steps, so that a kill or a power cut at any point loses nothing.
"""

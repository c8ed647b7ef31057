"""The `sequencer` command-line interface, built with typer.

`main` registers the commands, whose docstrings are their help text. Commands import trio, libp2p and the node inside
their bodies, so that `--help` and offline commands start quickly.
"""

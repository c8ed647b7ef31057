"""The `sequencer` command-line interface, built with typer.

`main` registers the commands in `commands` and `testing`, whose docstrings are their help text. Commands import trio,
libp2p, the node and `sequencer.testing` inside their bodies, so that `--help` starts quickly and a production node
loads no test tools.
"""

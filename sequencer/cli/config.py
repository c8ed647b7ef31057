"""The `config` commands, which check, edit and document a node's `config.toml`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from typer import Argument, Typer

from sequencer.cli.common import JsonFlag, NodeHome
from sequencer.cli.output import print_result

if TYPE_CHECKING:
    from sequencer.node.home.config import NodeConfig

app = Typer(help="Check, edit and document a node's config.toml.", rich_markup_mode=None)


@app.command()
def check(home: NodeHome, as_json: JsonFlag = False) -> None:
    """Validate the settings against the node's role and genesis.

    The node may be running. The command reads no keys and binds no ports.
    """
    from sequencer.node.home.home import get_role, read_config

    config, genesis = read_config(home)
    _check_behaviours(config)
    result = {"valid": True, "name": config.name, "role": get_role(home), "chain_id": "0x" + genesis.chain_id.hex()}
    print_result(result, as_json)


@app.command("set", context_settings={"ignore_unknown_options": True})
def set_value(
    setting: Annotated[str, Argument(metavar="SETTING", help="A dotted path, such as p2p.listen.")],
    value: Annotated[str, Argument(metavar="VALUE", help="A TOML value. A string needs no quotes.")],
    home: NodeHome,
    as_json: JsonFlag = False,
) -> None:
    """Change one setting, unless the result is invalid.

    Comments are preserved. The change takes effect when the node next starts.
    """
    from sequencer.node.home.home import change_setting

    change_setting(home, setting, value, _check_behaviours)
    print_result({setting: value}, as_json)


@app.command()
def reference() -> None:
    """Print every setting with its description and default."""
    from sequencer.node.home.config import NodeConfig
    from sequencer.node.home.config_file import render_config

    print(render_config(NodeConfig("NAME")), end="")


def _check_behaviours(config: NodeConfig) -> None:
    """Reject unknown Byzantine behaviours. The node cannot, because it does not import the test tools."""
    if config.devnet.behaviours:
        from sequencer.testing.byzantine.node_hooks import check_behaviours

        check_behaviours(config.devnet)

"""Render the reference pages as Markdown from the code and from specs/openrpc.json."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from scripts.website.python_api import render_python_api
from sequencer.cli.main import build_command
from sequencer.node.home.config_file import render_reference

CONSTRAINTS = {
    "minimum": "at least {}",
    "maximum": "at most {}",
    "minLength": "length at least {}",
    "maxLength": "length at most {}",
    "minItems": "length at least {}",
    "maxItems": "length at most {}",
    "pattern": "matching `{}`",
}
USE_IN_SCRIPTS = (
    "[Errors and retries](../guides/errors.md#repeating-a-command) explains the exit codes, "
    "and how to use the commands in scripts."
)


def render_references(root: Path) -> dict[str, str]:
    """Return the text of each page by its path in the site."""
    pages = {
        "cli": render_command(build_command(), "sequencer"),
        "config": render_settings(),
        "rpc": render_rpc(json.loads((root / "specs/openrpc.json").read_text())),
        **render_python_api(root),
    }
    return {f"reference/{name}.md": "\n\n".join(blocks) + "\n" for name, blocks in pages.items()}


def render_command(command: Any, name: str, parent: Any = None) -> Iterator[str]:
    context = command.context_class(command, parent, name, terminal_width=88, **command.context_settings)
    yield f"{'#' * len(context.command_path.split())} {context.command_path if parent else 'Command line'}"
    if parent is None:
        yield USE_IN_SCRIPTS
    yield f"```text\n{command.get_help(context)}\n```"
    for child_name, child in getattr(command, "commands", {}).items():
        if not child.hidden:
            yield from render_command(child, child_name, context)


def render_settings() -> Iterator[str]:
    yield "# config.toml"
    yield (
        "A node reads `config.toml` from its home directory when it starts. This page shows every setting with its "
        "default. Only `name` is required. See [Operations](../operations.md) for how to create and change the file."
    )
    top, *tables = render_reference().split("\n\n")
    block = [top]
    for paragraph in tables:
        header = next((line for line in paragraph.splitlines() if line.startswith("[")), None)
        if header is not None:
            yield "```toml\n" + "\n\n".join(block) + "\n```"
            yield f"## `{header}`"
            block = []
        block.append(paragraph)
    yield "```toml\n" + "\n\n".join(block) + "\n```"


def render_rpc(document: dict[str, Any]) -> Iterator[str]:
    yield "# JSON-RPC API"
    yield (
        "This page lists the methods at the path `/` of a node, from the [OpenRPC document](../specs/openrpc.json). "
        "The [RPC](../specs/extensions/rpc.md) and [Ethereum RPC](../specs/node/eth-rpc.md) specifications "
        "define their behaviour."
    )
    yield "## Methods"
    for method in document["methods"]:
        yield f"### {method['name']}"
        yield method.get("description", "")
        if method["params"]:
            rows = (
                render_field(parameter, parameter["schema"], parameter["name"], parameter["required"])
                for parameter in method["params"]
            )
            yield render_table(["Parameter", "Type", "Required", "Description"], rows)
        if method.get("paramStructure") == "by-name":
            yield "Pass the parameters by name."
        if "x-variants" in method:
            yield f"**Valid combinations:** {', '.join(map(render_type, method['x-variants']))}"
        yield f"**Result:** {render_type(method['result']['schema'])}"
        errors = (error["$ref"].rpartition("/")[2] for error in method["errors"])
        yield f"**Errors:** {', '.join(f'[{name}](#errors)' for name in errors)}"
    yield "## Errors"
    yield render_table(
        ["Name", "Code", "Meaning", "Data"],
        (
            [f"`{name}`", f"`{error['code']}`", error["message"], render_type(error["data"]) if "data" in error else ""]
            for name, error in document["components"]["errors"].items()
        ),
    )
    yield "## Types"
    for name, schema in document["components"]["schemas"].items():
        yield f"### {name}"
        yield schema.get("description", "")
        if fields := schema.get("properties"):
            rows = (render_field(field, field, key, key in schema.get("required", ())) for key, field in fields.items())
            yield render_table(["Field", "Type", "Required", "Description"], rows)
        else:
            yield f"**Type:** {render_type(schema)}"


def render_field(field: dict[str, Any], schema: dict[str, Any], name: str, is_required: bool) -> list[str]:
    return [f"`{name}`", render_type(schema), "yes" if is_required else "no", field.get("description", "")]


def render_type(schema: dict[str, Any]) -> str:
    """Describe a JSON Schema in one phrase, with links to the named types."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return f"[{name}](#{name.lower()})"
    if "anyOf" in schema:
        return " or ".join(map(render_type, schema["anyOf"]))
    if "enum" in schema:
        return " or ".join(f"`{json.dumps(value)}`" for value in schema["enum"])
    text: str = schema.get("type", "any")
    elements = schema.get("items") or schema.get("additionalProperties")
    if isinstance(elements, list):
        return f"array of ({', '.join(map(render_type, elements))}), in that order"
    if elements:
        inner = render_type(elements)
        text += f" of ({inner})" if " " in inner else f" of {inner}"
    limits = [template.format(schema[key]) for key, template in CONSTRAINTS.items() if key in schema]
    return f"{text} ({', '.join(limits)})" if limits else text


def render_table(header: list[str], rows: Iterable[list[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(" ".join(cell.split()) for cell in line) + " |" for line in lines)

"""`bundle publish`, `bundle follow` and the examples in docs/guides/data-rollups.md."""

import json
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.server import serve_rpc
from sequencer.sdk import Account, Client
from sequencer.sdk.builder import MAX_ENTRY_BYTES
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.integration.cli.conftest import InstantNode, Shell
from tests.unit.specs.markdown import read_document, read_fenced

GUIDE = read_document("docs/guides/data-rollups.md")


@pytest.fixture
async def shell(nursery: trio.Nursery, tmp_path: Path) -> Shell:
    node = InstantNode(generate_network(DevnetConfig(4, "alpha,feed:data", 5)))
    return Shell(node, f"http://127.0.0.1:{await nursery.start(serve_rpc, node, RpcConfig())}", tmp_path)


def write(shell: Shell, data: bytes) -> str:
    (shell.directory / "input").write_bytes(data)
    return str(shell.directory / "input")


async def follow(shell: Shell, *options: str) -> list[bytes]:
    height = shell.node.engine.state.height
    command = await shell.run_json("bundle", "follow", "feed", "--until", str(height), *options)
    assert command.result == {"next_height": height + 1}
    return [bytes.fromhex(json.loads(line)["data"][2:]) for line in command.out.splitlines()[:-1]]


async def test_follow_prints_published_texts_lines_and_files_in_order(shell: Shell) -> None:
    lines = [b"%512d" % number for number in range(200)]
    blob = b"\xff" * MAX_ENTRY_BYTES
    await shell.run_json("bundle", "publish", "feed", "hello", "wörld")
    packed = await shell.run_json("bundle", "publish", "feed", "--lines", write(shell, b"\n".join(lines)))
    assert [json.loads(line)["entries"] for line in packed.out.splitlines()] == [126, 74]
    last = await shell.run_json("bundle", "publish", "feed", "--from", "bob", "--file", write(shell, blob))
    assert await follow(shell) == [b"hello", "wörld".encode(), *lines, blob]
    assert await follow(shell, "--from", str(last.result["height"]), "--genesis", shell.write_genesis()) == [blob]


async def test_follow_prints_control_characters_as_hex(shell: Shell) -> None:
    await shell.run_json("bundle", "publish", "feed", "hello", "\x1bc")
    command = await shell.run("bundle", "follow", "feed", "--until", "2", "--rpc", shell.url)
    assert [line.split()[::2] for line in command.out.splitlines()[:2]] == [["2.0", '"hello"'], ["2.1", "0x1b63"]]


async def test_follow_exits_with_1_and_prints_nothing_if_the_node_alters_an_entry(shell: Shell) -> None:
    await shell.run_json("bundle", "publish", "feed", "hello")
    shell.node.items[1] = (shell.node.items[1][0].replace(b"hello", b"jello"),)
    command = await shell.run("bundle", "follow", "feed", "--until", "2", "--rpc", shell.url)
    assert (command.status, command.out) == (1, "")


@pytest.mark.parametrize("line", ["publish feed", "publish alpha x", "follow alpha", "follow feed --from 3 --until 2"])
async def test_invalid_usage_exits_with_2_and_sends_nothing(shell: Shell, line: str) -> None:
    assert ((await shell.run_json("bundle", *line.split())).status, shell.node.submissions) == (2, 0)


async def test_A22_bundle_of_the_guide_publishes_only_if_its_payment_succeeds(shell: Shell) -> None:
    (draft,) = read_fenced(GUIDE, "json bundle")
    for amount, status in (("999999999", "aborted"), ("7", "committed")):
        file = write(shell, draft.replace('"7"', f'"{amount}"').encode())
        assert (await shell.run_json("bundle", "send", file)).result["status"] == status
    assert await follow(shell) == [b"order 17", b"\x00\xff"]


async def test_rollup_node_of_the_guide_reads_the_entries_that_it_published(shell: Shell) -> None:
    program: dict[str, Any] = {}
    exec(read_fenced(GUIDE, "python node")[0], program)
    entries = [bytes([number]) * 40_000 for number in range(2)]
    sender, receiver = trio.open_memory_channel[tuple[object, ...]](8)
    async with Client(shell.url, shell.node.amended_genesis) as client, trio.open_nursery() as nursery:
        nursery.start_soon(program["follow"], client, 2, lambda *block: sender.send_nowait(block))
        await program["publish"](client, Account(shell.node.network.accounts[0].seed), entries)
        assert [await receiver.receive() for _ in entries] == [(2, entries[:1]), (3, entries[1:])]
        nursery.cancel_scope.cancel()

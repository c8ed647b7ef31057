"""Generating, validating and editing `config.toml`."""

import os
import socket
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from p2p.addresses import HostPort
from sequencer.cli.main import main
from sequencer.node.home.config import NodeConfig, Role
from sequencer.node.home.config_file import ConfigError, parse_config, render_config
from sequencer.node.home.home import HomeError, change_setting, read_config, read_home
from sequencer.node.node import run_node
from sequencer.protocol.errors import find_cause
from tests.support.homes import Homes
from tests.support.node_calls import send_transfer


@pytest.fixture
def home(tmp_path: Path) -> Path:
    assert main(["init", "--home", str(tmp_path), "--validators", "a=a.test:21000,b=b.test:21000"]) == 0
    return tmp_path / "a"


@pytest.mark.parametrize("role", ["validator", "rollup node", "full node"])
def test_generated_file_round_trips_and_documents_every_setting(role: Role) -> None:
    config = NodeConfig('"é\\')
    text = render_config(config, role)
    assert parse_config(text.encode("utf-8-sig"), role) == config
    assert [line for above, line in pairwise(text.splitlines()) if not above and not line.startswith("#")] == []


@pytest.mark.parametrize(
    ("line", "detail"),
    [
        (b"p2p.lisen = 1", "p2p.lisen: unknown setting; did you mean p2p.listen?"),
        (b"retain_heights = 1", "storage.retain_heights?"),
        (b'"a\\nb" = 1', "'a\\nb':"),
        (b'rpc = "a:1"', "rpc:"),
        (b'rpc.listen = "::1:80"', "rpc.listen:"),
        (b"rpc.listen = 80", "rpc.listen:"),
        (b'rpc.listen = "127.0.0.1:82"\np2p.listen = "[::]:80"', "rpc.listen:"),
        (b'p2p.listen = "a:65534"', "p2p.listen:"),
        (b'p2p.advertise = "0.0.0.0:1"', "p2p.advertise:"),
        (b'p2p.peers.b = "b"', "p2p.peers:"),
        (b'p2p.peers = ["b=b:1"]', "p2p.peers:"),
        (b'p2p.allowed_peer_ids = ["b"]', "p2p.allowed_peer_ids:"),
        (b'p2p.gossip = "no"', "p2p.gossip:"),
        (b"storage.retain_heights = 0", "storage.retain_heights:"),
        (b"storage.retain_heights = true", "storage.retain_heights:"),
        (b"storage.retain_bytes = nan", "storage.retain_bytes:"),
        (b'log.level = "loud"', "log.level:"),
        (b'executor.rollup = ""', "executor:"),
        (b"log.level = info", "log.level"),
        (b'name = "a"', "line 2:"),
        (b"# \xff", "line 2:"),
    ],
)
def test_bad_configuration_exits_2_with_one_line_that_names_the_setting(
    home: Path, line: bytes, detail: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (home / "config.toml").write_bytes(b'name = "a"\n' + line)
    for command in (["node", "config", "check"], ["node"]):
        assert main([*command, "--home", str(home)]) == 2
        [error] = capsys.readouterr().err.splitlines()
        assert detail in error


def test_missing_name_is_rejected(home: Path) -> None:
    (home / "config.toml").write_text("")
    with pytest.raises(ConfigError) as caught:
        read_config(home)
    assert caught.value.field == "name"


def test_missing_keys_are_not_reported_as_a_bad_setting(home: Path) -> None:
    (home / "keys").rename(home / "elsewhere")
    with pytest.raises(HomeError) as caught:
        read_config(home)
    assert caught.value.reason == "no_keys"


def test_init_syncs_every_file_of_a_home(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: set[int] = set()
    monkeypatch.delattr("fcntl.F_FULLFSYNC", raising=False)
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda descriptor: synced.add(os.fstat(descriptor).st_ino), raising=False)
    assert [path for path in request.getfixturevalue("home").rglob("*") if path.stat().st_ino not in synced] == []


def test_named_pipe_is_rejected_without_blocking(home: Path) -> None:
    (home / "config.toml").unlink()
    os.mkfifo(home / "config.toml")
    assert main(["node", "config", "check", "--home", str(home)]) == 2


def test_set_changes_only_its_value_and_refuses_invalid_ones(home: Path) -> None:
    path = home / "config.toml"
    path.write_text(before := "# Mine.\n" + path.read_text())
    assert main(["node", "config", "set", "--home", str(home), "p2p.advertise", "[::1]:7"]) == 0
    for setting in ("storage.retain_heights", "name.x", "x.y.z", "", "p2p"):
        assert main(["node", "config", "set", "--home", str(home), setting, "-1"]) == 2
    assert path.read_text() == before.replace("a.test:21000", "[::1]:7")
    assert read_config(home)[0].p2p.advertise == HostPort("::1", 7)


def test_set_changes_several_settings_together_or_none_of_them(home: Path) -> None:
    command = ["node", "config", "set", "--home", str(home), "log.level", "debug", "rpc.listen"]
    before = (home / "config.toml").read_text()
    assert main(command) == 2
    assert main([*command, "-1"]) == 2
    assert (home / "config.toml").read_text() == before
    assert main([*command, "0.0.0.0:7"]) == 0
    config, _ = read_config(home)
    assert config.log.level == "debug"
    assert config.rpc.listen == HostPort("0.0.0.0", 7)


@pytest.mark.parametrize("setting", ["p2p.listen", "rpc.listen"])
@pytest.mark.parametrize(("host", "reason"), [("127.0.0.1", "port_busy"), ("203.0.113.7", "address_unavailable")])
async def test_failed_bind_names_its_setting(home: Path, setting: str, host: str, reason: str) -> None:
    await trio.Path(home / "config.toml").write_text('name = "a"\n')
    with socket.create_server(("127.0.0.1", 0)) as busy:
        change_setting(home, setting, f"{host}:{busy.getsockname()[1]}")
        with pytest.raises((ExceptionGroup, ConfigError)) as caught:
            await run_node(read_home(home))
    error = find_cause(caught.value)
    assert isinstance(error, ConfigError)
    assert (error.field, error.reason) == (setting, reason)


async def test_node_restarts_in_a_relative_linked_home_with_an_unusual_name(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    name = "file:a b?c#d%41[é]*"
    await trio.Path("x" * 250).mkdir()
    await trio.Path(name).symlink_to("x" * 250)
    homes = Homes(Path(name), nursery, ("val0",))
    for _ in range(2):
        await homes.start()
        await send_transfer(homes, "val0", 1)
        await homes.kill()
    assert len(list(await trio.Path().iterdir())) == 2


async def test_path_too_long_for_the_index_is_refused(tmp_path: Path, nursery: trio.Nursery) -> None:
    with pytest.raises(HomeError) as caught:
        Homes(tmp_path / ("x" * 250) / ("y" * 250), nursery, ("val0",))
    assert caught.value.reason == "path_too_long"


async def test_path_that_is_not_utf8_is_refused_before_a_key_is_written(tmp_path: Path, nursery: trio.Nursery) -> None:
    with pytest.raises(HomeError) as caught:
        Homes(tmp_path / os.fsdecode(b"caf\xe9"), nursery, ("val0",))
    assert caught.value.reason == "path_not_utf8"
    assert not list(await trio.Path(tmp_path).rglob("*.pem"))

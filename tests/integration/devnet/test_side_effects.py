"""A `Devnet` leaves the output, the settings and the files of its user alone, and publishes no secret."""

import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.testing import Devnet, DevnetError
from sequencer.testing.devnet import startup
from sequencer.testing.devnet.options import SECRETS_VARIABLE, DevnetOptions

GAMMA = "gamma:transfer:executors=1"


def add_nodes(devnet: Devnet) -> None:
    devnet.add_full_node("follower", 0)
    devnet.add_rollup_node("standby", "gamma")
    devnet.set_executor("standby")


def test_standard_output_stays_the_scripts_while_nodes_are_added(capsys: pytest.CaptureFixture[str]) -> None:
    streams = set()
    with Devnet(1, GAMMA, time="virtual", seed=1, strict=False) as devnet:
        sys.setprofile(lambda *event: streams.add(sys.stdout))  # Another thread could print at any of these moments.
        try:
            add_nodes(devnet)
        finally:
            sys.setprofile(None)
    assert streams == {sys.stdout}
    assert capsys.readouterr().out == ""


def test_added_nodes_use_neither_the_passphrase_nor_the_directories_of_the_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("SEQUENCER_PASSPHRASE", "the passphrase of my real keys")
    for variable in ("XDG_STATE_HOME", "SEQUENCER_KEYRING"):
        monkeypatch.setenv(variable, str(tmp_path / "file" / "unusable"))
    with Devnet(1, GAMMA, time="virtual", seed=1, strict=False) as devnet:
        add_nodes(devnet)
        keys = [path.read_text() for path in devnet.directory.rglob("*.pem")]
    assert keys
    assert not any("ENCRYPTED" in key for key in keys)


@pytest.mark.parametrize("is_key_in_environment", [False, True])
def test_secrets_reach_the_command_but_not_its_command_line(
    is_key_in_environment: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = derive_key(5).hex()
    mnemonic = "abandon " * 11 + "about"
    url = "http://127.0.0.1:1/provider-token"
    options = ["--l1", url, "--fork", f"evm-a={url}", "--set", f"l1.url={url}", "--no-gossip", "--seed", "7"]
    if is_key_in_environment:
        monkeypatch.setenv("SEQUENCER_L1_KEY", key)
    else:
        options += ["--l1-key", key]
    started = []

    def record(*arguments, **keywords):
        started.append((arguments, keywords))
        raise DevnetError("this test starts nothing", "recorded")

    monkeypatch.setattr(subprocess, "Popen", record)
    with pytest.raises(DevnetError), Devnet(mnemonic=mnemonic, options=options, time="real"):
        pass
    (command,), keywords = started.pop()
    assert not [word for word in command for secret in (key, "abandon", "provider-token") if secret in word]

    monkeypatch.delenv("SEQUENCER_L1_KEY", raising=False)
    monkeypatch.setenv(SECRETS_VARIABLE, keywords["env"][SECRETS_VARIABLE])
    monkeypatch.setattr(startup, "DevnetStartup", record)
    assert main(command[command.index("devnet") :]) == 2
    (received, _), _ = started.pop()
    expected = DevnetOptions(profile="public", port=0, mnemonic=mnemonic, l1_key=key, stop_when_stdin_closes=True)
    paths = [f"--home={received.home}", f"--ready-file={received.ready_file}"]
    assert received == expected.add_arguments([*options, *paths])


@pytest.mark.parametrize("time", ["real", "virtual"])
@pytest.mark.parametrize("options", [["--ready-file", "mine.json"], ["--unknown"], ["--accounts", "0"]])
def test_unusable_option_is_refused_before_the_start(time: str, options: list[str]) -> None:
    with pytest.raises(DevnetError, match=options[0]) as raised:
        Devnet(options=options, time=time)
    assert raised.value.reason == "usage"


def test_virtual_devnet_loads_neither_the_commands_nor_their_packages() -> None:
    program = """
import inspect, sys
from sequencer.testing import Devnet
for function in (Devnet, Devnet.client, Devnet.hold, Devnet.drop, Devnet.list_messages):
    inspect.signature(function)
with Devnet(1, "alpha", options=["--set", "log.level=info"], time="virtual", seed=1, strict=False):
    print(*sys.modules)
"""
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60).split()
    assert "libp2p" in loaded
    assert not {"sequencer.cli", "pydantic", "rich.console", "click"}.intersection(loaded)

"""No error shows the key that a provider has put into a node's URL."""

import socket

import pytest

from sequencer.api.l1_urls import hide_secrets
from sequencer.cli.main import main


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("http://[::1]:8600/", "http://[::1]:8600/"),
        ("https://a.example/val0/evm/left", "https://a.example/val0/evm/left"),
        ("https://me:SECRET@a.example/v3/SECRET/?key=SECRET", "https://a.example/v3/.../?..."),
        ("a.example/v3/SECRET", "a.example/v3/..."),
    ],
)
def test_url_keeps_what_names_the_node_and_nothing_that_can_be_a_key(url: str, shown: str) -> None:
    assert hide_secrets(url) == shown


@pytest.mark.parametrize("scheme", ["http://me:SECRET0@", "", "htp://"])
@pytest.mark.parametrize(
    "command", ["status --rpc URL", "account balance alice --json --rpc URL", "init --full-node --home HOME --from URL"]
)
def test_error_omits_the_key(
    command: str, scheme: str, tmp_path_factory: pytest.TempPathFactory, capsys: pytest.CaptureFixture[str]
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host = f"127.0.0.1:{closed.getsockname()[1]}"
        url = f"{scheme}{host}/v3/SECRET1?key=SECRET2"
        assert main(command.replace("HOME", str(tmp_path_factory.mktemp("home"))).replace("URL", url).split()) == 2
    output = "".join(capsys.readouterr())
    assert (host in output, "SECRET" in output) == (True, False)

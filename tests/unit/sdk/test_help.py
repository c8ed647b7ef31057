"""`help` and `dir` list the names that the blocking clients and `sequencer.testing` provide on demand."""

import pydoc

import pytest

import sequencer.testing
from sequencer.sdk import Client, SyncClient
from sequencer.sdk.evm import EvmClient, SyncEvmClient


@pytest.mark.parametrize(("blocking", "client"), [(SyncClient, Client), (SyncEvmClient, EvmClient)])
def test_help_of_a_blocking_client_has_all_public_names_of_its_client(blocking, client):
    text = pydoc.plain(pydoc.render_doc(blocking))
    assert [name for name in dir(client) if not name.startswith("_") and f"|  {name}" not in text] == []


def test_dir_of_the_testing_package_has_its_public_names():
    assert set(sequencer.testing.__all__) <= set(dir(sequencer.testing))

"""Fixtures that run CLI commands against a real RPC server with an in-memory chain."""

import json
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api.results.state import DevAccount
from sequencer.cli.main import main
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS
from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.server import serve_rpc
from sequencer.node.runtime.recent_blocks import BlockRecord
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.host.effects import SubmissionResult
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes, encode_signers
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.rpc_backend import InMemoryBackend


class InstantNode(InMemoryBackend):
    """A backend that immediately orders, executes and certifies each submission, unless `is_ordering` is false."""

    def __init__(self, network: NetworkSpec) -> None:
        super().__init__(network.genesis)
        self.network = network
        self.is_ordering = True
        self.advance()

    async def submit_items(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        submissions = await super().submit_items(items)
        if self.is_ordering:
            self.advance()
        return submissions

    def certify(self, height: int, signers: Sequence[int] = (0, 1, 3)) -> None:
        commitment = self.records[height - 1].block.commitment
        message = compute_signing_bytes(
            self.amended_genesis.network_id,
            commitment.epoch,
            SignatureKind.COMMITMENT,
            commitment.height,
            commitment.digest,
        )
        keys = [self.network.keys[index].key_sets[0].consensus for index in signers]
        signatures = tuple(Ed25519Signer(key).sign(message) for key in keys)
        certificate = CommitmentCertificate(
            commitment.epoch, height, commitment.digest, encode_signers(signers), signatures
        )
        self.records[height - 1] = BlockRecord(self.records[height - 1].block, certificate)

    def get_dev_accounts(self) -> tuple[DevAccount, ...] | None:
        return self.network.accounts


@dataclass(frozen=True)
class CommandResult:
    """The exit code and captured output of a command."""

    status: int
    out: str
    err: str

    @property
    def result(self) -> dict[str, Any]:
        """The last JSON line."""
        return dict(json.loads(self.out.splitlines()[-1]))


@dataclass(frozen=True)
class Shell:
    """Runs CLI commands against one node."""

    node: InstantNode
    url: str
    directory: Path

    async def run(self, *arguments: str) -> CommandResult:
        """Run a command in a worker thread, because it starts its own trio event loop."""
        out = StringIO()
        err = StringIO()

        def run() -> int:
            with redirect_stdout(out), redirect_stderr(err):
                return main(arguments)

        with trio.fail_after(60):
            status = await trio.to_thread.run_sync(run)
        return CommandResult(status, out.getvalue(), err.getvalue())

    async def run_json(self, *arguments: str) -> CommandResult:
        """Run a command with --rpc and --json."""
        return await self.run(*arguments, "--rpc", self.url, "--json")

    def write_genesis(self) -> str:
        """Write the genesis file and return its path."""
        path = self.directory / "genesis.bin"
        path.write_bytes(self.node.amended_genesis.to_bytes())
        return str(path)


@pytest.fixture
def rollups() -> str:
    """The rollups of `shell`, whose node serves no Ethereum methods."""
    return DEFAULT_ROLLUPS


@pytest.fixture
async def shell(rollups: str, nursery: trio.Nursery, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Shell:
    """A shell whose commands reach a new `InstantNode`."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    node = InstantNode(generate_network(DevnetConfig(4, rollups, 5)))
    port = await nursery.start(serve_rpc, node, RpcConfig())
    return Shell(node, f"http://127.0.0.1:{port}", tmp_path)

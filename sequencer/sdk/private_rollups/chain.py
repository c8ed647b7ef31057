"""Run any chain on sealed transactions."""

import hmac
import os
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from sequencer.api.execution import DIRECTORY_VARIABLE
from sequencer.protocol.errors import LocalError
from sequencer.sdk.execution_server import (
    Chain,
    ExecutionBlock,
    ExecutionFailure,
    ExecutionHead,
    get_data_directory,
    serve,
)
from sequencer.sdk.private_rollups.entries import open_entry
from sequencer.sdk.private_rollups.keys import Secret, SecretUsage, read_secrets
from sequencer.sdk.private_rollups.queries import SEALED_QUERY, answer_query

_ACCEPTED_SECRETS = 2
"""A block also accepts the previous secret, so that senders have time to change keys."""
_USAGE_FILE = "secret-usage.json"
_UNDECODABLE = b"\x00"
"""Replaces an entry that does not open. The conformance check requires every chain to refuse it as MALFORMED."""


def serve_private(
    chain: Chain,
    secrets: Path | str,
    *,
    signed_queries: Mapping[str, Callable[..., object]] | None = None,
    port: int = 0,
) -> None:
    """Serve a chain as a private rollup until the process ends. This takes the place of `execution_server.serve`.

    Args:
        secrets: The directory of `create_secret`, which is read once. All executors need the same secrets.
        signed_queries: The handler of each method of a `SealedQuery`. It gets the 32 bytes of the Ed25519 key that has
            signed the query, and then the JSON parameters. Anyone can make a key, so it must decide what that reader
            may see, and may raise `QueryRefusedError`. It runs in its own thread, and must only read. By default,
            the rollup answers no query.

    Raises:
        LocalError: A secret is missing or malformed, or has been added for a block that this client has already run.
    """
    secrets_by_first_block = read_secrets(Path(secrets))
    usage = None
    if DIRECTORY_VARIABLE in os.environ:
        usage = SecretUsage(get_data_directory() / _USAGE_FILE, secrets_by_first_block)
    private_chain = PrivateChain(chain, secrets_by_first_block, usage)
    handlers = signed_queries or {}

    def answer(request: object) -> str:
        accepted = private_chain.list_secrets(private_chain.head_number + 1)
        return answer_query(request, accepted, handlers)

    serve(private_chain, {SEALED_QUERY: answer} if handlers else {}, port=port)


class PrivateChain:
    """Opens the entries for a chain, and hides its hashes, messages and errors. Implements `Chain`."""

    def __init__(
        self, chain: Chain, secrets_by_first_block: Mapping[int, Secret], usage: SecretUsage | None = None
    ) -> None:
        self._usage = usage
        self._chain = chain
        self._secrets = sorted(secrets_by_first_block.items(), reverse=True)
        self.head_number = 0
        """The number of the last reported head. Queries run in other threads, so they cannot ask the chain."""

    def list_secrets(self, number: int) -> list[Secret]:
        """Return the secrets that a block accepts, starting with the newest."""
        started = [secret for first_block, secret in self._secrets if first_block <= number]
        return started[:_ACCEPTED_SECRETS]

    def get_head(self) -> ExecutionHead:
        with _hide_errors():
            return self._report_head(self._chain.get_head())

    def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        with _hide_errors():
            opened = self._open_block(block)
            results: list[ExecutionFailure | None] = []
            for bundle, failure in zip(opened.bundles, self._chain.try_block(opened), strict=False):
                unopened = [leg.index for leg in bundle.legs if _UNDECODABLE in leg.transactions]
                if failure is not None:
                    results.append(replace(failure, message=None))  # Executors show a message to anyone.
                elif unopened and not bundle.plain:
                    # Co-signers rely on this abort even if the chain is lenient. Its later results are then void.
                    return [*results, ExecutionFailure(unopened[0], "MALFORMED")]
                else:
                    results.append(None)
            return results

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        with _hide_errors():
            head = self._chain.commit_block(self._open_block(block))
            if self._usage is not None:
                self._usage.record(head.number)
            return self._report_head(head)

    def _report_head(self, head: ExecutionHead) -> ExecutionHead:
        """Note the head's number and key its hash, against which anyone could otherwise test guesses of the state."""
        self.head_number = head.number
        key = self.list_secrets(head.number)[0].hash_key
        return replace(head, hash=hmac.digest(key, head.number.to_bytes(8) + head.hash, "sha256"))

    def _open_block(self, block: ExecutionBlock) -> ExecutionBlock:
        secrets = self.list_secrets(block.number)
        bundles = []
        for bundle in block.bundles:
            legs = []
            for leg in bundle.legs:
                transactions = tuple(open_entry(entry, secrets) or _UNDECODABLE for entry in leg.transactions)
                legs.append(replace(leg, transactions=transactions))
            bundles.append(replace(bundle, legs=tuple(legs)))
        return replace(block, parent=self._chain.get_head().hash, bundles=tuple(bundles))


@contextmanager
def _hide_errors() -> Iterator[None]:
    """Keep a chain's errors in its own output, because the executor would write them to its node's log."""
    try:
        yield
    except Exception:  # noqa: BLE001 # The chain is the user's code.
        traceback.print_exc()
        raise LocalError("the private chain has failed; see the client's output") from None

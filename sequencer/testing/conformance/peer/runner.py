"""Run the cases against a user's program."""

from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import trio

from sequencer.protocol.errors import PeerError
from sequencer.testing.conformance.peer.cases import CASES, PeerCase
from sequencer.testing.conformance.peer.session import PeerTestSession
from sequencer.testing.conformance.results import CaseFailed, CaseSkipped, Check, Result, run_check
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.process import read_log_tail


class PeerRunner:
    """Runs the cases of the peer protocol against a user's program.

    Cases share one process until one fails, so that a run is fast and a failure cannot cause another.
    """

    _nursery: trio.Nursery
    _directory: str

    def __init__(self, command: list[str], seconds: float) -> None:
        self.checks = [
            Check(case.group, case.name, case.rules, partial(trio.from_thread.run, self._run_case, case))
            for case in CASES
        ]
        self._command = command
        self._seconds = seconds
        self._session: PeerTestSession | None = None
        self._is_reachable = True

    def run(self, checks: Iterable[Check], on_result: Callable[[Result], None]) -> None:
        """Run a selection of `self.checks`, and leave neither a process nor a file behind."""
        with TemporaryDirectory(prefix="sequencer-peer-") as self._directory:
            trio.run(self._run_checks, checks, on_result)

    async def _run_checks(self, checks: Iterable[Check], on_result: Callable[[Result], None]) -> None:
        async with trio.open_nursery() as self._nursery:
            try:
                for check in checks:
                    on_result(await trio.to_thread.run_sync(run_check, check))
            finally:
                await self._stop()

    async def _stop(self) -> None:
        if self._session is not None:
            await self._session.stop()
        self._session = None

    async def _run_case(self, case: PeerCase) -> None:
        if not self._is_reachable:
            raise CaseSkipped("the node did not start or did not complete the handshake")
        if self._session and self._session.chain.genesis.parameters.view_timeout_base_ms != case.view_timeout_ms:
            await self._stop()
        if self._session is None:
            directory = Path(mkdtemp(dir=self._directory))
            self._session = PeerTestSession(
                self._nursery, directory, self._command, case.view_timeout_ms, self._seconds
            )
            self._is_reachable = False
        session = self._session
        session.exchange.lines.clear()
        try:
            if not self._is_reachable:
                await session.start()
                self._is_reachable = True
            await case.run(session)
        except DevnetError as error:
            raise CaseFailed(str(error)) from None
        except (CaseFailed, PeerError) as error:
            lines = [str(error), "last messages:", *(f"  {line}" for line in session.exchange.lines)]
            lines.append(f"the program's output: {read_log_tail(session.process.home)}")
            await self._stop()
            raise CaseFailed("\n".join(lines)) from None
        session.end_case()

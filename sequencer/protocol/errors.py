"""The exception hierarchy, organized by the party at fault.

A rejected client transaction is not an exception. It is an ordinary result, `items.outcome.Rejection`.
"""


class SequencerError(Exception):
    """Base class of all errors that this project raises deliberately.

    Attributes:
        check: A stable identifier of the failed check, such as "certificate.quorum", or empty if there is none.
            Callers and tests use it instead of the message.
    """

    def __init__(self, *args: object, check: str = "") -> None:
        super().__init__(*args)
        self.check = check


class LocalError(SequencerError):
    """A usage or configuration error by the local caller. No state has changed."""


class MissingEngineError(SequencerError):
    """Something needs the EVM engine, which this installation does not have yet.

    It is not a `LocalError`, because it says nothing about the caller's input.

    Attributes:
        user: What needs the engine, such as "the rollup evm-a".
        problem: Why it cannot be compiled or loaded, with the remedy. It is None if nobody has tried to compile it.
    """

    SUMMARY = "needs the EVM engine"
    """The part of the message that never changes."""
    reason = "missing_engine"

    def __init__(self, user: str, problem: str | None = None) -> None:
        super().__init__(user, problem, check="engine.missing")
        self.user = user
        self.problem = problem

    def __str__(self) -> str:
        problem = self.problem or "it has not been compiled; run `sequencer build`"
        return f"{self.user} {self.SUMMARY}, but {problem}"


class PeerError(SequencerError):
    """A peer violated the protocol. Its message is dropped (G5b), and the peer may be banned."""


class DecodeError(PeerError):
    """The input is not the canonical encoding of a valid value.

    Attributes:
        path: The invalid field, such as "item.body.legs[0].signer". It also serves as `check`.
        reason: A description of the problem for human readers.
    """

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}", check=path)
        self.path = path
        self.reason = reason


class VerificationError(SequencerError):
    """A proof, receipt or piece of evidence is invalid."""


class UnknownEpochError(VerificationError):
    """An object names an epoch whose committee is not known, so it cannot be verified."""

    def __init__(self, message: str, epoch: int) -> None:
        super().__init__(message, check="epoch")
        self.epoch = epoch


class StoreError(SequencerError):
    """A disk operation failed or stored data is corrupt. Messages that depend on that data must not be sent."""


class DamagedStateError(StoreError):
    """A stored node of a state tree is unreadable. This says nothing about the transaction that needed it."""


class InvariantViolation(SequencerError):
    """The node's own state violates a protocol rule. The node must stop signing and shut down.

    `check` is "agreement" if the node has found a fork, or a conflict with what it has signed before. It is "atomicity"
    if the node cannot apply a committed bundle.
    """


def find_cause(error: BaseException) -> BaseException:
    """Unwrap the exception groups that trio nurseries raise, and return the first error."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error

"""Who voted in the latest views and why this validator did not, for operators.

The protocol never reads this history. A `ViewRecord` cannot serve its purpose, because it ignores votes that arrive
after the quorum and is deleted once a later view is finalized.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.primitives import ValidatorIndex, View

MAX_VIEWS = 128


@dataclass(frozen=True, slots=True)
class Abstention:
    """Why this validator has not voted to notarize a block in a view."""

    reason: str
    """A phrase that follows the validator's name, such as "rejected the proposal of val1, because ..."."""
    is_objection: bool
    """Whether the validator has checked a proposal. Otherwise it had none."""


@dataclass(slots=True)
class ViewVotes:
    """The voters of one view, and the kinds of vote that reached a quorum."""

    view: View
    voters: dict[VoteKind, set[ValidatorIndex]] = field(default_factory=dict)
    certified: set[VoteKind] = field(default_factory=set)
    abstention: Abstention | None = None
    waiting: str | None = None
    """In the current view of a committee member, a phrase that follows its name and says what it awaits."""


class VoteHistory:
    """Records who voted in the `MAX_VIEWS` highest views.

    A vote counts for its authenticated sender, even if its signature turns out to be invalid.
    """

    def __init__(self) -> None:
        self._views: dict[View, ViewVotes] = {}

    def __len__(self) -> int:
        return len(self._views)

    def add_votes(self, view: View, kind: VoteKind, voters: Iterable[ValidatorIndex]) -> None:
        """Record votes. The caller must reject distant future views, which would evict the current ones."""
        self._get_entry(view).voters.setdefault(kind, set()).update(voters)

    def add_certificate(self, certificate: Certificate) -> None:
        self.add_votes(certificate.view, certificate.kind, certificate.signers)
        self._get_entry(certificate.view).certified.add(certificate.kind)

    def set_abstention(self, view: View, abstention: Abstention | None) -> None:
        """Record the latest reason not to vote for a block in a view, or None once this validator has voted for one."""
        self._get_entry(view).abstention = abstention

    def get_view(self, view: View) -> ViewVotes:
        """Return what is known about a view, which may be nothing."""
        return self._views.get(view) or ViewVotes(view)

    def list_views(self, last: View) -> list[ViewVotes]:
        """Return the known views up to and including `last`, in ascending order."""
        return [self._views[view] for view in sorted(self._views) if view <= last]

    def _get_entry(self, view: View) -> ViewVotes:
        entry = self._views.get(view)
        if entry is None:
            entry = self._views[view] = ViewVotes(view)
            if len(self._views) > MAX_VIEWS:
                del self._views[min(self._views)]
        return entry

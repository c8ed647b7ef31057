"""The contents of a report. All times are in seconds since the start of the run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer.protocol.display import readable

MAX_FINDINGS_PRINTED = 3
MAX_VALUES = 20
MAX_VALUES_PRINTED = 3


class Finding(NamedTuple):
    """A violated rule, or another reason for which a run failed."""

    rule: str
    """The rule's id and title."""
    place: str
    """A phrase such as "on val2 at height 7"."""
    detail: str
    is_exception: bool = False
    """Whether it repeats the exception of the user's scenario, which Python or pytest prints anyway."""

    def __str__(self) -> str:
        return f"{' '.join(filter(None, (self.rule, 'failed', self.place)))}: {self.detail.removesuffix('.')}."


class Span(NamedTuple):
    """A fault and the time for which it lasted."""

    start: float
    end: float
    label: str


@dataclass(slots=True)
class NodeHistory:
    """What happened to one node."""

    name: str
    role: str = ""
    heights: list[tuple[float, int]] = field(default_factory=list)
    """The times at which its executed height changed, with the new height."""
    faults: list[Span] = field(default_factory=list)


class ObservedMessage(NamedTuple):
    """A message of consensus, and the time at which each node first received it."""

    sent_at: float
    sender: str
    label: str
    arrivals: Mapping[str, float]


class BundleHistory(NamedTuple):
    """A bundle's id, and sentences about it in the order of events."""

    id: str
    steps: Sequence[str]


class SentBundle(NamedTuple):
    """A bundle of the scenario as the chain has it, and the time at which it was ordered."""

    seconds: float
    id: str
    status: str
    lines: Sequence[str]
    """Its legs as `sequencer bundle trace` prints them, and its outcome."""


class Value(NamedTuple):
    """Something that a checker compared."""

    subject: str
    expected: str
    actual: str


class Latency(NamedTuple):
    """The time at which a bundle for a group of rollups was first sent, and the seconds until its decision was seen."""

    group: str
    sent_at: float
    seconds: float


class Diagnosis(NamedTuple):
    """What the nodes were doing when a failure was noticed."""

    summary: str
    """A sentence that says whether consensus was advancing."""
    details: Sequence[str] = ()
    """Sentences about single nodes."""
    stalled_view: tuple[int, int] | None = None
    """The epoch and the view that the summary names, or None if it names none."""
    view: str = ""
    messages: Sequence[ObservedMessage] = ()
    """The last messages of a stalled chain, and a phrase for their view."""

    def __str__(self) -> str:
        return "\n  ".join([self.summary, *self.details])


@readable("findings", hidden=["nodes", "messages", "latencies", "sent_bundles"])
@dataclass(slots=True)
class Report:
    """A run, and why it failed if it did. The parts that a tool cannot know stay empty."""

    title: str
    seconds: float
    nodes: Sequence[NodeHistory] = ()
    findings: Sequence[Finding] = ()
    """The reasons for which the run failed. The other fields explain the first."""
    diagnosis: Diagnosis | None = None
    cause: str = ""
    """Why the bundle is shown, if the first finding does not name it."""
    bundles: list[BundleHistory] = field(default_factory=list)
    """The bundles that explain a finding, in log order."""
    values: Sequence[Value] = ()
    view: str = ""
    """A phrase such as "view 4 of epoch 0"."""
    messages: Sequence[ObservedMessage] = ()
    notes: list[str] = field(default_factory=list)
    """Sentences about the run and how to repeat it."""
    counts: Mapping[str, int] = field(default_factory=dict)
    latencies: Sequence[Latency] = ()
    sent_bundles: Sequence[SentBundle] = ()
    """The latest bundles that no checker has sent, in log order."""

    def add_diagnosis(self, diagnosis: Diagnosis | None) -> None:
        """Include a diagnosis, and show its messages in the diagram."""
        self.diagnosis = diagnosis
        if diagnosis is not None:
            self.view = diagnosis.view
            self.messages = diagnosis.messages

    def summarize(self) -> str:
        """Return a few sentences for a terminal, with one finding for each violated rule."""
        first: dict[str, Finding] = {}
        for finding in self.findings:
            if not finding.is_exception:
                first.setdefault(finding.rule, finding)
        lines = list(map(str, first.values()))[:MAX_FINDINGS_PRINTED]
        if self.diagnosis is not None:
            lines.append(str(self.diagnosis))
        lines += [self.cause] * bool(self.cause)
        for bundle in self.bundles:
            lines.append(f"This is the history of bundle {bundle.id}:")
            lines += [f"  {step}" for step in bundle.steps]
        wrong = [value for value in self.values if value.expected != value.actual][:MAX_VALUES_PRINTED]
        lines += [f"{subject} should be {expected}, but is {actual}." for subject, expected, actual in wrong]
        return "\n".join([*lines, *self.notes])

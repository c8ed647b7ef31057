"""Build the table that says what checks each requirement.

Vectors name their requirements themselves. The files in `specs/coverage/` list the other checks by requirement id, as
`simulator: MODULE`, `rpc: CHECK` or `test: PATH::NAME`. The requirements in `specs/node/` are not
part of the protocol.
"""

import json
import re
import tomllib
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from sequencer_spec.generators.extensions import list_for_rule
from sequencer_spec.generators.requirements import CORE, SPECS, THIS_NODE, Section, list_names, read_sections
from sequencer_spec.types.extension import Extension

KINDS = ("vector", "regression", "simulator", "rpc", "test", "uncovered")
"""The ways in which a requirement can be checked, from the most to the least portable."""
_LINK = re.compile(r"\[([^][]*)\]\([^)]*\)")


@dataclass(frozen=True)
class Coverage:
    """The requirements and their checks."""

    sections: list[Section]
    vectors: dict[str, Counter[str]] = field(default_factory=dict)
    """For each requirement or section id, the number of cases in each file that test it in any implementation."""
    regressions: dict[str, Counter[str]] = field(default_factory=dict)
    """The same for the cases that test it only in a node that makes this node's choices."""
    checks: dict[str, str] = field(default_factory=dict)
    tested_alone: set[str] = field(default_factory=set)
    """The ids with a binding case that needs no extension beyond their own and those on which that builds."""

    def list_requirements(self, names: list[str]) -> list[str]:
        """Return the ids of the requirements that `names` has, directly or through their document or section."""
        return [
            requirement
            for section in self.sections
            for requirement in section.requirements
            if {section.document, *list_names(requirement)} & set(names)
        ]

    def _list_all(self) -> list[str]:
        return [requirement for section in self.sections for requirement in section.requirements]

    def list_protocol(self) -> list[str]:
        """Return the ids of the requirements that every implementation must meet."""
        excluded = set(self.list_in_scope(THIS_NODE))
        return [requirement for requirement in self._list_all() if requirement not in excluded]

    def _list_weakly_checked(self) -> list[str]:
        """Return the ids of the protocol's requirements that have no vector, regression case or simulator check."""
        return [
            requirement
            for requirement in self.list_protocol()
            if self.get_kind(requirement) in ("rpc", "test", "uncovered")
        ]

    def list_in_scope(self, scope: str) -> list[str]:
        """Return the ids of the requirements of the core, of one extension or of this node."""
        return [
            requirement for section in self.sections if section.scope == scope for requirement in section.requirements
        ]

    def get_kind(self, requirement: str) -> str:
        """Return the kind of the strongest check of a requirement, which is one of `KINDS`."""
        if requirement in self.vectors:
            return "vector"
        if requirement in self.regressions:
            return "regression"
        return self.checks.get(requirement, "uncovered").partition(":")[0]

    def list_uncovered(self) -> list[str]:
        """Return the ids of the requirements that nothing checks."""
        return [requirement for requirement in self._list_all() if self.get_kind(requirement) == "uncovered"]

    def list_unknown(self) -> list[str]:
        """Return the ids that vectors or checks name although the documents do not define them."""
        known: set[str] = set()
        for section in self.sections:
            known.update((section.document, section.id, *section.requirements))
        return sorted({*self.vectors, *self.regressions, *self.checks} - known)

    def render(self) -> str:
        """Return the contents of `specs/coverage.md`."""
        protocol = set(self.list_protocol())
        weak = len(self._list_weakly_checked())
        lines = [
            "# Coverage",
            "",
            "`python -m sequencer_spec.generators` generates this file. It names what checks each sentence with MUST.",
            "Any implementation can run the vectors and the RPC checks.",
            "Regression cases, which rely on this node's choices, the simulator and the tests check only this node.",
            "",
            f"The protocol has {len(protocol):,} requirements, "
            f"of which {len(protocol & self.vectors.keys())} have a vector. "
            f"Another {weak} ({weak / len(protocol):.1%}) have no vector, regression case or simulator check.",
            "",
            *self._render_scopes(),
            "",
            f"| Document | {' | '.join(KINDS)} |",
            "|---|" + "--:|" * len(KINDS),
        ]
        paths = {section.document: section.path for section in self.sections}
        documents: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for section in self.sections:
            if section.requirements:
                documents[section.document] |= section.requirements
        for document, requirements in documents.items():
            counts = Counter(self.get_kind(requirement) for requirement in requirements if requirement in protocol)
            if counts:
                cells = " | ".join(str(counts[kind]) for kind in KINDS)
                lines.append(f"| [{document}]({paths[document]}) | {cells} |")
        lines += ["", "The requirements that bind only this node are not counted above, and are marked with † below."]
        lines += self._render_index()
        for document, requirements in documents.items():
            lines += ["", f"## {document}", "", "| Id | Requirement | Checked by |", "|---|---|---|"]
            for requirement, text in requirements.items():
                text = _LINK.sub(r"\1", text).replace("|", "\\|")
                mark = "" if requirement in protocol else " †"
                lines.append(f"| {requirement}{mark} | {text} | {self._describe(requirement)} |")
        return "\n".join(lines) + "\n"

    def _render_scopes(self) -> list[str]:
        lines = [
            "| Scope | Requirements | With a vector | With a vector that needs no further extension |",
            "|---|--:|--:|--:|",
        ]
        for scope in (CORE, *Extension):
            ids = set(self.list_in_scope(scope))
            lines.append(
                f"| {scope} | {len(ids)} | {len(ids & self.vectors.keys())} | {len(ids & self.tested_alone)} |"
            )
        return lines

    def _render_index(self) -> list[str]:
        lines = ["", "## Index of rules", "", "| Id | Rule |", "|---|---|"]
        rules = (section for section in self.sections if " · " in section.title)
        for rule in sorted(rules, key=lambda section: (section.id[0], int(re.sub(r"\D", "", section.id)), section.id)):
            anchor = re.sub(r"[^\w -]", "", rule.title.lower()).replace(" ", "-")
            lines.append(f"| {rule.id} | [{rule.title.partition(' · ')[2]}]({rule.path}#{anchor}) |")
        return lines

    def _describe(self, requirement: str) -> str:
        for prefix, counts in ("", self.vectors), ("regression: ", self.regressions):
            files = counts.get(requirement)
            if files:
                return prefix + ", ".join(f"[{name}](vectors/{name}.json) ({count})" for name, count in files.items())
        return self.checks.get(requirement, "**uncovered**")


def read_coverage() -> Coverage:
    """Read the documents, the vectors and the lists of other checks."""
    coverage = Coverage(list(read_sections()))
    for path in sorted(SPECS.glob("vectors/*.json")):
        for case in json.loads(path.read_text())["cases"]:
            binding = [] if "choice" in case else case.get("binding", case)["rules"]
            owed = [rule for obligation in case.get("obligations", ()) for rule in obligation["rules"]]
            for rule in {*case["rules"], *binding, *owed}:
                counts = coverage.vectors if rule in (*binding, *owed) else coverage.regressions
                counts.setdefault(rule, Counter())[path.stem] += 1
            for rule in (*binding, *owed):
                if set(case["extensions"]).issubset(list_for_rule(rule)):
                    coverage.tested_alone.add(rule)
    for path in sorted(SPECS.glob("coverage/*.toml")):
        coverage.checks.update(tomllib.loads(path.read_text()))
    return coverage

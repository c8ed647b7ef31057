"""Hold each seat's latest list on one verdict group of a block, and build the group's certificate (A14g)."""

from collections import Counter, defaultdict
from collections.abc import Container, Iterator

from sequencer_spec.execution.certificates import are_outputs_referenced
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.state import ChainState
from sequencer_spec.executors.lists import compute_allowance, count_missing_final, is_final, is_missing
from sequencer_spec.types.attestation import (
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    VerdictList,
    combine_votes,
)


class VerdictGroup:
    """The bundles on which a rollup owes one list, and what its executors have sent (A14f)."""

    def __init__(self, entries: list[LogEntry], threshold: int) -> None:
        """Start to hold the lists of verdicts on the bundles of one group (A14f)."""
        self.entries = entries
        """In log order. Decided bundles stay, because an executor that is behind still lists them."""
        self.threshold = threshold
        self.lists: dict[int, VerdictList] = {}
        """By seat."""
        self._signatures: dict[int, bytes] = {}
        self._verified: defaultdict[int, list[int]] = defaultdict(list)
        """The revisions that were verified for each seat."""

    def wants(self, state: ChainState, seat: int, verdict_list: VerdictList) -> bool:
        """Return whether a node verifies the list, which then replaces the one that it holds for the seat (A14f)."""
        bundles = {entry.item_id: entry.bundle for entry in self.entries}
        for verdict in verdict_list.verdicts:
            bundle = bundles.get(verdict.bundle_id)
            if bundle is None or not are_outputs_referenced(verdict, bundle):
                return False

        verified = self._verified[seat]
        is_newer = all(verdict_list.revision > revision for revision in verified)
        if is_newer and len(verified) < compute_allowance(state, self.entries[0]):
            return True
        return count_missing_final(state, verdict_list.verdicts) > count_missing_final(state, self.lists[seat].verdicts)

    def hold(self, seat: int, verdict_list: VerdictList, signature: bytes) -> None:
        """Replace a seat's list with a verified one (A14f)."""
        self.lists[seat] = verdict_list
        self._signatures[seat] = signature
        self._verified[seat].append(verdict_list.revision)

    def list_believed(self) -> list[BundleVerdict]:
        """Return the verdicts that an executor believes, because a threshold of lists agree on them (A14c)."""
        verdicts = list(self._list_verdicts())
        support = Counter((verdict.bundle_id, verdict.verdict, verdict.outputs) for verdict in verdicts)

        believed = []
        for verdict in verdicts:
            if support[verdict.bundle_id, verdict.verdict, verdict.outputs] >= self.threshold:
                believed.append(verdict)
        return believed

    def make_certificate(
        self, state: ChainState, seats: list[int], carried: Container[BundleVerdict]
    ) -> ExecutorCertificate | None:
        """Certify the missing verdicts other than the `carried` ones, from the lists of these ascending seats (A14g).

        Return None if a threshold of the seats supports none of them.
        """
        listed = dict.fromkeys(self._list_verdicts())
        missing = [verdict for verdict in listed if is_missing(state, verdict) and verdict not in carried]
        final_first = sorted(missing, key=lambda verdict: not is_final(state, verdict))

        taken = []
        for verdict in final_first:
            supporters = [seat for seat in seats if verdict in self.lists[seat].verdicts]
            if len(supporters) >= self.threshold:
                seats = supporters
                taken.append(verdict)

        if not taken:
            return None
        votes = [ExecutorVote(self.lists[seat], seat, self._signatures[seat]) for seat in seats[: self.threshold]]
        return combine_votes(votes).select([verdict.bundle_id for verdict in taken])

    def _list_verdicts(self) -> Iterator[BundleVerdict]:
        """Yield the verdicts of all lists, in log order and then by seat (A14g)."""
        for entry in self.entries:
            for seat in sorted(self.lists):
                yield from (verdict for verdict in self.lists[seat].verdicts if verdict.bundle_id == entry.item_id)

"""Name the protective limits behind a node's events, so that one metric shows each limit that holds something back.

The RPC server counts the hits of its own limits. specs/node/bounds.md explains the names.
"""

from collections import Counter
from collections.abc import Mapping

EVENTS_BY_LIMIT: Mapping[str, tuple[str, ...]] = {
    # Transactions
    "admission_window": ("submissions_rejected", "held_for_admission"),
    "gossip_window": ("gossip_items_over_window",),
    "mempool": ("items_refused_full",),
    "executor_pace": ("held_for_executors",),
    "gas_pace": ("held_for_gas",),
    "decryption_pace": ("held_for_decryption",),
    # Lanes and consensus
    "lane_throttle": ("own_lane_throttled",),
    "lane_window": ("batches_out_of_window",),
    "lane_pushed_bytes": ("batches_over_budget",),
    "lane_forks": ("forks_evicted",),
    "batch_fetches": ("batch_fetches_rejected",),
    "batch_requests_per_peer": ("batch_fetches_postponed",),
    "future_views": ("votes_beyond_window", "proposals_beyond_window"),
    "commitment_votes_per_signer": ("commitment_votes_evicted",),
    "early_shares": ("decryption_shares_dropped",),
    "evidence_per_signer": ("evidence_rejected",),
    "messages_deferred": ("events_dropped_installing",),
    # Verdicts
    "owed_verdicts": ("early_skipped_busy",),
    "early_runs": ("early_skipped_unordered",),
    "early_certificates": ("early_certificates_withheld",),
    "future_lists": ("executor_votes_postponed",),
    # Peers
    "store_requests_open": ("sync_requests_rejected",),
    "peer_response_rate": ("requests_over_budget",),
    "peer_message_rate": ("hellos_repeated", "shares_over_budget"),
    "follower_requests": ("follower_requests_dropped",),
    "follower_response_rate": ("follower_responses_delayed",),
    "stream_rate": ("votes_throttled", "data_throttled", "open_throttled"),
    "stream_queue": ("votes_queue_full", "data_queue_full", "open_queue_full"),
    "connection_rate": ("reads_throttled",),
    "peer_cpu_share": ("reads_over_cpu_share",),
    "max_peers": ("untrusted_rejected",),
    "max_buffer_bytes": ("untrusted_buffers_full",),
    "handshakes": ("handshake_evicted",),
    "gossip_rate": ("items_over_budget", "verdicts_over_budget", "gossip_forwarder_over_budget"),
    "gossip_cpu_share": ("gossip_throttled", "items_relayed_over_budget"),
    "gossip_queue": (
        "gossip_items_dropped",
        "gossip_verdicts_dropped",
        "gossip_messages_dropped",
        "gossip_validation_full",
    ),
}


def count_limit_hits(events: Mapping[str, int]) -> Counter[str]:
    """Return how often each limit has delayed or refused something, given the counts of a node's events."""
    return Counter({limit: sum(events.get(name, 0) for name in names) for limit, names in EVENTS_BY_LIMIT.items()})

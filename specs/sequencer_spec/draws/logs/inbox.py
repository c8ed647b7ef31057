"""Draw ranges of the L1 inbox."""

from sequencer_spec.draws.committees import draw_signers
from sequencer_spec.draws.logs.log import Log
from sequencer_spec.draws.logs.network import SENDERS, USERS
from sequencer_spec.generators.inbox import FREEZE, certify, checkpoint, deposit, force
from sequencer_spec.types.inbox import MAX_FORCED_ITEMS, InboxBody


def add_range(log: Log) -> None:
    """Add an INBOX item that forces the unapplied items, and has deposits and checkpoints between them."""
    rng = log.rng
    state = log.state
    entries = [(force(item[:4_096]), f"forced {text}") for item, text in log.unapplied[:MAX_FORCED_ITEMS]]
    del log.unapplied[:MAX_FORCED_ITEMS]
    for _ in rng.parts(rng.integer(1, 8)):
        entries.insert(rng.randint(0, len(entries)), _draw_entry(log))
    body = InboxBody(
        epoch=rng.near(state.epochs.current) if log.errs() else state.epochs.current,
        first_index=rng.near(state.inbox.count) if log.errs() else state.inbox.count,
        previous_hash=rng.randbytes(32) if log.errs() else state.inbox.hash,
        entries=tuple(entry for entry, _ in entries),
        signers=(),
    )
    signers = draw_signers(rng, state.committee, failure_rate=0.1)
    names = [log.key_names[state.committee.validators[index].public_key] for index in signers]
    log.add(certify(log.genesis.hash, body, names), "inbox: " + " | ".join(text for _, text in entries))


def _draw_entry(log: Log) -> tuple[bytes, str]:
    rng = log.rng
    if rng.chance(0.01):
        return FREEZE, "freeze"
    if rng.chance(0.2):
        epoch = max(0, log.state.epochs.current - rng.randint(1, 7))
        return checkpoint(epoch, rng.randint(0, log.state.height)), f"checkpoint of epoch {epoch}"
    rollup = rng.choice(list(log.state.directory.rollups.values())).rollup
    has_ethereum_recipient = bool(rollup.chain_id)
    if log.errs():
        has_ethereum_recipient = not has_ethereum_recipient
    recipient = rng.choice(SENDERS if has_ethereum_recipient else USERS)
    destination = rng.integer(0, 50) if log.errs() else rollup.id
    gwei = rng.integer(1 if rng.chance(0.2) else 10**7, 2**54)
    if rollup.chain_id and gwei % 4 == 2:
        return deposit(destination, USERS[0], 1), f"L1 message to {destination}"
    return deposit(destination, recipient, gwei), f"deposit of {gwei} on {destination}"

"""The requirements of the execution protocol (A59 and A60).

A client chooses its own hashes, so two must be equal only if the same blocks led to them. Elsewhere the checks observe
the state through the sample `second`, which succeeds only after `first` or `plain`.
"""

import json
import time
from base64 import urlsafe_b64encode
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from itertools import product

import httpx
import trio
from msgspec.structs import replace

from sequencer.api.encoding import encode_json
from sequencer.api.execution import COMMIT, HEAD, MAX_CLOCK_SKEW_SECONDS, TRY, ExecutionHead, sign_token
from sequencer.node.extensions.execution_clients.client_process import SECRET_FILE
from sequencer.node.extensions.execution_clients.remote.connection import TIMEOUT_SECONDS
from sequencer.protocol.errors import LocalError
from sequencer.testing.conformance.client.samples import BINDING, Samples
from sequencer.testing.conformance.client.session import JUNK, ClientTestSession, Instance, SampleBundle
from sequencer.testing.conformance.results import CaseFailed, CaseSkipped, Check

OTHER_BINDING = BINDING[:-1] + "1"
FIRST = SampleBundle("first")
SECOND = SampleBundle("second")
EARLY_SECOND = SampleBundle("second", "REVERT")
"""The sample `second` in a state without the effects of `first`."""
FAILING = SampleBundle("failing", "REVERT")
PLAIN = SampleBundle("plain", binding=None)
HISTORY: tuple[tuple[SampleBundle, ...], ...] = ((), (FIRST,), (SECOND,), ())
"""The bundles of blocks 1 to 4 of the chain on which copies of the client are compared."""
REPEATED_TRIALS = 8
INTERRUPTED_COPIES = 4
"""The number of copies that are killed during each commit that has a bundle."""


async def _check_authentication(session: ClientTestSession) -> None:
    client = await session.start()
    url = client.connection.url
    secret = bytes.fromhex((client.directory / SECRET_FILE).read_text())
    now = time.time()
    claims = sign_token(secret, now).split(b".")[1]
    invalid = {
        "no token": b"",
        "a malformed token": b"token",
        "a token of another secret": sign_token(bytes(32), now),
        "a token with the algorithm none": urlsafe_b64encode(b'{"alg":"none"}').rstrip(b"=") + b"." + claims + b".",
        "an expired token": sign_token(secret, now - 1.5 * MAX_CLOCK_SKEW_SECONDS),
        "a token from the future": sign_token(secret, now + 1.5 * MAX_CLOCK_SKEW_SECONDS),
    }
    async with httpx.AsyncClient(timeout=TIMEOUT_SECONDS, trust_env=False) as http:

        async def get_status(method: str, token: bytes) -> int:
            parameters = [] if method == HEAD else [client.make_block()]
            body = encode_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})
            headers = {"Content-Type": "application/json", "Connection": "close"}
            if token:
                headers["Authorization"] = f"Bearer {token.decode()}"
            return (await http.post(url, content=body, headers=headers)).status_code

        for method, description in product((HEAD, TRY, COMMIT), invalid):
            status = await get_status(method, invalid[description])
            if status != HTTPStatus.UNAUTHORIZED:
                raise CaseFailed(f"{method} with {description} must get the HTTP status 401, but got {status}.")
        for skew in (-MAX_CLOCK_SKEW_SECONDS // 2, MAX_CLOCK_SKEW_SECONDS // 2):
            if await get_status(HEAD, sign_token(secret, time.time() + skew)) != HTTPStatus.OK:
                raise CaseFailed(f"A token whose `iat` differs from the clock by {skew} s must be accepted.")
    await client.check_head(client.head, rule="A refused request must have no effect.")


async def _check_requests(session: ClientTestSession) -> None:
    client = await session.start()
    block = json.loads(encode_json(client.make_block(FIRST)))
    for value in (block, block["bundles"][0], block["bundles"][0]["legs"][0]):
        value["unknown"] = 1
    if await client.connection.call(TRY, [block]) != [None]:
        raise CaseFailed("The sample `first` must succeed in a block that has unknown fields.")
    # These 12 MB exceed the default limit of common HTTP servers.
    await client.commit(*[SampleBundle("long_junk", binding=None)] * 100)


async def _check_parent(session: ClientTestSession) -> None:
    client = await session.start()
    committed = client.make_block(FIRST)
    await client.commit(FIRST)
    block = client.make_block()
    invalid = {
        "a block with a wrong parent": replace(block, parent=b"\x5a" * 32),
        "a block that skips a number": replace(block, number=block.number + 1),
        "a block with the number of the head": replace(block, number=block.number - 1),
        "the last committed block": committed,
    }
    for method, description in product((TRY, COMMIT), invalid):
        with suppress(LocalError):
            await client.connection.call(method, [invalid[description]])
            raise CaseFailed(f"{method} must answer {description} with a JSON-RPC error.")
    await client.check_head(client.head, rule="A refused block must have no effect.")
    await client.commit(SECOND)


async def _check_order(session: ClientTestSession) -> None:
    client = await session.start()
    await client.check_trial(EARLY_SECOND, FAILING, rule="The samples `second` and `failing` must fail at the genesis.")
    await client.check_trial(FIRST, SECOND, rule="The samples `first` and `second` must succeed in this order.")
    for names in ("first second", "first | second"):
        await client.check_trial(SampleBundle(names), rule="Legs and transactions must run in order.")
    await client.check_trial(
        SampleBundle("failing junk", "REVERT"),
        SampleBundle("junk failing", "MALFORMED"),
        *(SampleBundle(name, "MALFORMED", OTHER_BINDING, missing_gas=1) for name in JUNK),
        SampleBundle("failing", "BAD_BINDING", OTHER_BINDING, missing_gas=1),
        SampleBundle("failing", "OUT_OF_GAS", missing_gas=1),
        rule="The first failing transaction must fail its bundle, with the first code that applies.",
    )


async def _check_binding(session: ClientTestSession) -> None:
    client = await session.start()
    await client.check_trial(
        SampleBundle("first", "BAD_BINDING", OTHER_BINDING),
        SampleBundle("plain", "BAD_BINDING"),
        SampleBundle("misbound", "BAD_BINDING"),
        SampleBundle("first plain", "BAD_BINDING"),
        rule="Each transaction needs exactly the binding of its leg.",
    )
    rule = "A plain bundle must skip a transaction whose memo contains `sequencer:`."
    stolen = SampleBundle("first misbound", binding=None)
    await client.check_trial(stolen, EARLY_SECOND, rule=rule)
    await client.commit(stolen)
    await client.check_trial(EARLY_SECOND, FIRST, SECOND, rule=rule)


async def _check_gas(session: ClientTestSession) -> None:
    client = await session.start()
    await client.check_trial(
        *(SampleBundle(names, "OUT_OF_GAS", missing_gas=1) for names in ("first", "first second", "first | second")),
        SampleBundle("plain", binding=None, missing_gas=1),
        EARLY_SECOND,
        SampleBundle("first second"),
        rule="The gas limits of a leg's transactions, each of which is the samples' `gas`, must fit into its gas.",
    )


async def _check_signatures(session: ClientTestSession) -> None:
    if session.samples.forged is None:
        raise CaseSkipped("signatures and replay are not checked, because the sample `forged` is null")
    client = await session.start()
    await client.check_trial(SampleBundle("forged", "REVERT"), FIRST, rule="Only a valid signature may be accepted.")
    replayed = SampleBundle("first", "REVERT")
    await client.check_trial(FIRST, replayed, rule="A transaction must not run twice in a block.")
    await client.commit(FIRST)
    await client.check_trial(replayed, rule="A committed transaction must not run again.")


async def _check_plain_bundles(session: ClientTestSession) -> None:
    client = await session.start()
    rule = "The valid transactions of a plain bundle must take effect although others fail."
    await client.check_trial(SampleBundle("plain plain junk", binding=None), SECOND, rule=rule)
    bundle = SampleBundle("junk first plain", binding=None, missing_gas=2 * session.samples.gas)
    await client.check_trial(bundle, SECOND, rule=f"{rule} Malformed and bound ones use no gas.")
    await client.commit(SampleBundle("junk plain plain junk", binding=None))
    await client.check_trial(SECOND, rule=rule)


async def _check_failed_bundles(session: ClientTestSession) -> None:
    client = await session.start()
    for failed in (FAILING, SampleBundle("first failing", "REVERT"), SampleBundle("first | junk", "MALFORMED")):
        await client.check_trial(failed, EARLY_SECOND, FIRST, rule="A failed bundle must leave no trace.")
    await client.check_trial(FIRST, FAILING, SECOND, rule="A failed bundle must not undo an earlier one.")


async def _check_reported_failure(session: ClientTestSession) -> None:
    client = await session.start()
    head = await client.commit(FIRST, FAILING, SampleBundle("junk", "MALFORMED"))
    await client.start()
    if client.head.number != 0:
        await client.check_head(head, rule="A restart must not change the head's hash or `failed`.")


async def _check_later_contents(session: ClientTestSession) -> None:
    client = await session.start()
    rule = "A bundle's result must not depend on the later contents of its block."
    junk = SampleBundle("junk", binding=None)
    for later in ((), (SECOND,), (FAILING,), (PLAIN,), (SECOND, *[junk] * 20)):
        await client.check_trial(FIRST, *later, rule=rule)
    for later in ((), (FIRST,), (PLAIN,)):
        await client.check_trial(EARLY_SECOND, *later, rule=rule)
    await client.commit(FIRST, SECOND, PLAIN, junk)


async def _check_hash(session: ClientTestSession) -> None:
    one = await session.start()
    other = await session.start()
    genesis = one.head
    await one.commit(FIRST)
    await other.commit(SampleBundle("first second"))
    if len({genesis.hash, one.head.hash, other.head.hash}) < 3:
        raise CaseFailed("The genesis, and the states after [first] and [first second], need different hashes.")
    if await one.commit() == await other.commit():
        raise CaseFailed("Different states must still have different hashes after an empty block.")


async def _record_history(session: ClientTestSession) -> list[ExecutionHead]:
    """Return the heads, from the genesis on, of a copy that commits `HISTORY` and never sees a trial."""
    if not session.recorded_heads:
        client = await session.start()
        heads = [client.head]
        for bundles in HISTORY:
            heads.append(await client.commit(*bundles))
        session.recorded_heads = heads
    return session.recorded_heads


async def _commit_history(client: Instance, heads: list[ExecutionHead], number: int, rule: str) -> None:
    """Commit `HISTORY` up to the block with this number, and require the recorded heads."""
    await client.check_head(heads[client.head.number], rule=rule)
    for bundles in HISTORY[client.head.number : number]:
        await client.commit(*bundles)
        await client.check_head(heads[client.head.number], rule=rule)


async def _check_determinism(session: ClientTestSession) -> None:
    heads = await _record_history(session)
    await trio.sleep(1)  # A clock that counts seconds now has another value.
    client = await session.start()
    rule = "Two copies must have the same genesis, and compute the same hashes for the same blocks."
    await _commit_history(client, heads, 2, rule)
    for _ in range(REPEATED_TRIALS):
        await client.check_trial(SECOND, FAILING, rule="Every trial of a block must have the same results.")
    await _commit_history(client, heads, len(HISTORY), rule)

    # The sample `plain` has the nonce of `first`, so it needs a chain of its own.
    one = await session.start()
    await one.commit(PLAIN, SECOND)
    other = await session.start()
    await other.commit(PLAIN, SECOND)
    await other.check_head(one.head, rule=f"{rule} This block has {PLAIN} {SECOND}.")


async def _check_trials(session: ClientTestSession) -> None:
    heads = await _record_history(session)
    client = await session.start()
    rule = "A trial must leave no trace, but this copy differs from one that has seen no trials."
    # The commits follow a successful trial of another block, a failed one, and a trial of the same block.
    trials_by_block: tuple[list[tuple[SampleBundle, ...]], ...] = (
        [(PLAIN,), (EARLY_SECOND,), (FIRST, SECOND)],
        [(EARLY_SECOND,), (FIRST,), (FAILING,)],
        [(SampleBundle("second failing", "REVERT"),), (SECOND,)],
        [()],
    )
    for number, trials in enumerate(trials_by_block, start=1):
        for bundles in trials:
            await client.check_trial(*bundles, rule=rule)
        await _commit_history(client, heads, number, rule)


async def _check_crashes(session: ClientTestSession) -> None:
    heads = await _record_history(session)
    client = await session.start()
    rule = "After a crash, the head must describe exactly the state that the client has. It may be an earlier head."

    async def crash_and_recover(client: Instance, number: int) -> int:
        """Kill and restart the client, and bring it to this block. Return the number of the head that it had kept."""
        client.kill()
        await client.start()
        kept = client.head.number
        if kept > number:
            raise CaseFailed(f"{rule}\nThe head is block {kept}, which was never committed.")
        try:
            await _commit_history(client, heads, number, rule="The blocks must lead to the same heads as before.")
        except CaseFailed as error:
            raise CaseFailed(f"{rule}\nThe client has restarted at block {kept}. {error}") from None
        return kept

    await _commit_history(client, heads, 1, rule)
    await client.check_trial(FIRST, rule=rule)
    await crash_and_recover(client, 1)
    await client.check_trial(EARLY_SECOND, rule=rule)

    started = trio.current_time()
    await client.commit(FIRST)
    commit_seconds = trio.current_time() - started
    is_durable = await crash_and_recover(client, 2) > 0
    if session.samples.forged is not None:
        await client.check_trial(SampleBundle("first", "REVERT"), rule=rule)
    await client.check_trial(SECOND, rule=rule)

    # The state and the head are most likely to differ just when the head is stored, so the delay approaches that time.
    delay = commit_seconds / 2
    for copy in range(INTERRUPTED_COPIES if is_durable else 1):
        if copy > 0:
            client = await session.start()
            await _commit_history(client, heads, 1, rule)
        while bundles := HISTORY[client.head.number]:
            block = client.make_block(*bundles)
            await client.check_trial(*bundles, rule=rule)
            started = trio.current_time()
            with trio.move_on_after(delay):
                await client.connection.commit_block(block)
            delay = min(delay, trio.current_time() - started)
            kept = await crash_and_recover(client, block.number)
            delay *= 0.7 if kept == block.number else 1.3
        await _commit_history(client, heads, len(HISTORY), rule)


_CHECKS = (
    ("A59", "transactions run in order, and fail with the first code that applies", _check_order),
    ("A59", "a block needs the head as its parent", _check_parent),
    ("A59", "a transaction runs only under its binding", _check_binding),
    ("A59", "a leg cannot exceed its gas", _check_gas),
    ("A59", "forged and replayed transactions fail", _check_signatures),
    ("A59", "a plain bundle skips its failing transactions", _check_plain_bundles),
    ("A59", "a failed bundle leaves no trace", _check_failed_bundles),
    ("A59", "a commit reports its first failure", _check_reported_failure),
    ("A59", "a result does not depend on later transactions", _check_later_contents),
    ("A59", "different states have different hashes", _check_hash),
    ("A59", "execution is deterministic", _check_determinism),
    ("A59", "a trial leaves no trace", _check_trials),
    ("A59", "the head describes the state after a crash", _check_crashes),
    ("A60", "a request needs a valid token", _check_authentication),
    ("A60", "a request may be large and have unknown fields", _check_requests),
)


def bind_client_checks(command: str, samples: Samples) -> list[Check]:
    """Return the checks of the client that this command starts."""
    session = ClientTestSession(command, samples)
    return [Check("client", name, (rule,), partial(session.run, check)) for rule, name, check in _CHECKS]

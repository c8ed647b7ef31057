"""Signed queries whose reader, question and answer are hidden from the nodes that carry them."""

import json
from collections.abc import Callable, Iterable, Mapping
from secrets import token_bytes
from typing import Any

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from sequencer.api.encoding import Hex32, encode_json, from_json, parse_json, read_hex, to_hex
from sequencer.protocol.crypto.signatures import SIGNATURE_BYTES, Ed25519Signer, verify_ed25519
from sequencer.protocol.errors import DecodeError, LocalError, SequencerError, VerificationError
from sequencer.sdk.private_rollups.keys import Secret, encrypt
from sequencer.sdk.private_rollups.padding import pad, unpad

SEALED_QUERY = "query_sealed"
"""The only query that a private rollup can have. Its parameter is `SealedQuery.request`."""
QUERY_INFO = b"sequencer private query 1"
_NONCE_BYTES = 12


class QueryRefusedError(SequencerError):
    """A private rollup does not answer a query. A handler raises it with a message that only the reader sees."""


class _Question(msgspec.Struct, frozen=True):
    reader: Hex32
    answer_key: Hex32
    method: str
    params: tuple[Any, ...]


class SealedQuery:
    """One signed question to a private rollup. Make a new one for each read, or a node could repeat an old answer.

    Example:
        query = SealedQuery(Ed25519Signer(seed), public_key, "get_account")
        account = query.open(await client.query("dark", SEALED_QUERY, query.request))
    """

    def __init__(self, reader: Ed25519Signer, public_key: bytes, method: str, *params: object) -> None:
        """Sign a call with JSON parameters and encrypt it, or raise `LocalError` if the rollup's key is invalid."""
        self._answer_key = ChaCha20Poly1305.generate_key()
        question = encode_json(_Question(reader.public_key, self._answer_key, method, params)).encode()
        # The signature covers the rollup's key, so that its executors cannot put the question to another rollup.
        signature = reader.sign(QUERY_INFO + public_key + question)
        self.request = to_hex(encrypt(pad(signature + question), public_key, QUERY_INFO))
        """The ciphertext in hex."""

    def open(self, response: object) -> Any:
        """Decrypt the rollup's response, and return the JSON result.

        Raises:
            QueryRefusedError: The rollup has refused the query, or its handler has failed.
            VerificationError: No holder of the rollup's secret has given this response to this query.
        """
        try:
            data = read_hex(response, "response", min_bytes=_NONCE_BYTES)
            padded = ChaCha20Poly1305(self._answer_key).decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], None)
        except DecodeError, InvalidTag:
            raise VerificationError("response: does not answer this query; ask another node", check="answer") from None
        answer = json.loads(unpad(padded))
        if "error" in answer:
            raise QueryRefusedError(answer["error"])
        return answer["result"]


def answer_query(request: object, secrets: Iterable[Secret], handlers: Mapping[str, Callable[..., object]]) -> str:
    """Return the encrypted result or refusal. Only an invalid request raises an error, which is public."""
    question = _read_question(read_hex(request, "request"), secrets)
    answer = _call_handler(question, handlers)
    # A node can repeat the request. With a random nonce, it cannot tell whether the answer has changed.
    nonce = token_bytes(_NONCE_BYTES)
    return to_hex(nonce + ChaCha20Poly1305(question.answer_key).encrypt(nonce, pad(answer.encode()), None))


def _read_question(request: bytes, secrets: Iterable[Secret]) -> _Question:
    for secret in secrets:
        padded = secret.decrypt(request, QUERY_INFO)
        if padded is None:
            continue
        signed = unpad(padded)
        text = signed[SIGNATURE_BYTES:]
        try:
            question = from_json(parse_json(text), _Question)
        except DecodeError:  # Its message could quote the plaintext.
            raise LocalError("request: needs the JSON fields reader, answer_key, method and params") from None
        if not verify_ed25519(question.reader, QUERY_INFO + secret.public_key + text, signed[:SIGNATURE_BYTES]):
            raise LocalError("request: needs the reader's signature for this rollup", check="signature")
        return question
    raise LocalError("request: does not open; seal it to the rollup's current public key", check="key")


def _call_handler(question: _Question, handlers: Mapping[str, Callable[..., object]]) -> str:
    if question.method not in handlers:
        return encode_json({"error": f"method: must be one of {', '.join(handlers)}"})
    try:
        return encode_json({"result": handlers[question.method](question.reader, *question.params)})
    except QueryRefusedError as error:
        return encode_json({"error": str(error)})
    except Exception as error:  # noqa: BLE001 # The text of a handler's error could quote another account.
        return encode_json({"error": f"the query has failed with {type(error).__name__}; check its parameters"})

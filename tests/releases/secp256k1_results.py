"""Print a digest of the results of each use of secp256k1 on unusual inputs, as JSON.

This is a program, so that it can run on any release, and without the EVM engine, which would recover addresses itself.
"""

import hashlib
import json
from itertools import product
from random import Random

from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature

from p2p.host import Libp2pHost
from sequencer.api.mnemonic import derive_accounts
from sequencer.protocol.crypto import pvss
from sequencer.protocol.ethereum.signatures import recover_address, sign_digest
from sequencer.protocol.ethereum.transaction import get_address
from sequencer_spec import pvss as spec_pvss
from sequencer_spec.encoding import InvalidError
from sequencer_spec.types.l1 import recover_l1_signer, sign_l1_digest

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
PRIME = 2**256 - 2**32 - 977
GENERATOR_X = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
SCALARS = (0, 1, 2, 5, 7, GENERATOR_X, PRIME - ORDER, ORDER // 2, ORDER // 2 + 1, ORDER - 1, ORDER, PRIME, 2**256 - 1)
DIGESTS = [value.to_bytes(32) for value in (0, 1, 2, ORDER - 1, ORDER, ORDER + 1, 2**256 - 1)]
KEYS = [value.to_bytes(32) for value in SCALARS]
REFUSED = "refused"


def attempt(function, *arguments):
    try:
        return function(*arguments)
    except ValueError, InvalidError:
        return REFUSED


def list_signatures():
    """These include the signatures whose key would be the point at infinity, such as r = x(G) and s = digest."""
    for digest, r, s, v in product(DIGESTS, SCALARS, SCALARS, (26, 27, 28, 29)):
        yield digest, r.to_bytes(32) + s.to_bytes(32) + bytes([v])


def flip_bits(data, step):
    return [(int.from_bytes(data) ^ 1 << bit).to_bytes(len(data)) for bit in range(0, 8 * len(data), step)]


def recover_in_node():
    return [recover_address(*case) for case in list_signatures()]


def recover_in_specification():
    return [attempt(recover_l1_signer, *case) for case in list_signatures()]


def sign():
    keys = [*KEYS, b"\1"]
    yield [attempt(get_address, key) for key in keys]
    yield [attempt(sign_digest, key, digest) for key, digest in product(keys, DIGESTS)]
    valid_keys = [key for key in KEYS if 0 < int.from_bytes(key) < ORDER]
    yield [sign_l1_digest(key, digest) for key, digest in product(valid_keys, DIGESTS)]
    yield derive_accounts(count=20)


def parse_points():
    for prefix, x, extra in product(range(8), SCALARS, (0, 32)):
        data = bytes([prefix]) + x.to_bytes(32) + bytes(extra)
        yield pvss.is_valid_point(data), spec_pvss.is_point(data)


def encrypt_and_decrypt():
    secrets = [Random(index).randbytes(32) for index in range(3)]
    keys = tuple(map(pvss.derive_public_key, secrets))
    recipients = pvss.Recipients(keys, 2)
    label = bytes(32)
    valid = pvss.encrypt(b"text", label, recipients, bytes(32))
    dealt = [
        attempt(pvss.deal, polynomial, mask, bytes(20), label, recipients)
        for polynomial, mask in product([(0, 1), (1, 0), (1, ORDER - 1), (5, 3)], [(0, 0), (1, 1), (ORDER - 2, 1)])
    ]
    with_zero_scalar = [valid[:start] + bytes(32) + valid[start + 32 :] for start in (131, 163, 195)]
    yield valid, dealt
    for data in (valid, *with_zero_scalar, *flip_bits(valid, 3), *(each for each in dealt if each != REFUSED)):
        ciphertext = pvss.Ciphertext.verify(data, label, recipients)
        specified = attempt(spec_pvss.verify_ciphertext, data, label, spec_pvss.Recipients(keys, 2))
        yield ciphertext is None, specified == REFUSED
        if ciphertext is not None:
            shares = {index: ciphertext.create_share(index, secret) for index, secret in enumerate(secrets)}
            yield shares, ciphertext.decrypt(shares)
            proofs = product((0, 1, ORDER - 1, ORDER), repeat=2)
            edges = [shares[0][:33] + challenge.to_bytes(32) + response.to_bytes(32) for challenge, response in proofs]
            yield [ciphertext.is_valid_share(0, share) for share in (shares[0], *edges, *flip_bits(shares[0], 7))]


def verify_as_peer():
    """A node forwards gossip whose origin has such a key, so its peers must not take that for a forgery."""
    Libp2pHost(bytes(32), ["/test"], print, {})
    from libp2p.crypto.serialization import deserialize_public_key  # Only p2p can import libp2p first.

    key = deserialize_public_key(b"\x08\x02\x12\x21" + pvss.derive_public_key(KEYS[3]))
    signature = sign_digest(KEYS[3], hashlib.sha256(b"text").digest())
    r = int.from_bytes(signature[:32])
    s = int.from_bytes(signature[32:64])
    valid = encode_dss_signature(r, s)
    others = [encode_dss_signature(r, ORDER - s), encode_dss_signature(r + ORDER, s), valid + b"\0", b""]
    yield key.to_bytes(), key.verify(b"text", valid)
    yield [attempt(key.verify, b"text", each) is True for each in (*others, *flip_bits(valid, 1))]


if __name__ == "__main__":
    uses = (recover_in_node, recover_in_specification, sign, parse_points, encrypt_and_decrypt, verify_as_peer)
    print(json.dumps({use.__name__: hashlib.sha256(repr(list(use())).encode()).hexdigest()[:16] for use in uses}))

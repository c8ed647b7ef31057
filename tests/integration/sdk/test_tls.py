"""Which certificates the SDK accepts, and how it reports a failure of TLS on both event loops."""

import os
import shutil
import socket
import ssl
import subprocess
import threading
from contextlib import contextmanager, suppress

import anyio
import pytest

from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import UnreachableError

TIMEOUT_SECONDS = 60
BODY = b'{"jsonrpc":"2.0","id":1,"result":"0x1"}'
RESPONSE = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(BODY), BODY)
CORRUPT_RECORD = b"\x17\x03\x03\x00\x20" + bytes(32)
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
COMMANDS = (
    f"req -x509 {NEW_KEY} -subj /CN=authority -keyout authority.key -out authority.crt",
    f"req -x509 {NEW_KEY} -subj /CN=stranger -keyout stranger.key -out stranger.crt",
    f"req {NEW_KEY} -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -keyout node.key -out node.csr",
    "x509 -req -in node.csr -CA authority.crt -CAkey authority.key -copy_extensions copy -out node.crt",
    f"req {NEW_KEY} -subj /CN=other -addext subjectAltName=DNS:other.example -keyout other.key -out other.csr",
    "x509 -req -in other.csr -CA authority.crt -CAkey authority.key -copy_extensions copy -out other.crt",
)

pytestmark = pytest.mark.parametrize("backend", ["trio", "asyncio"])


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    """The directory of a private authority and of its certificates, which have only what openssl adds by default."""
    if shutil.which("openssl") is None:
        pytest.skip("requires openssl")
    directory = tmp_path_factory.mktemp("certificates")
    for command in COMMANDS:
        subprocess.run(["openssl", *command.split()], cwd=directory, check=True, timeout=TIMEOUT_SECONDS)
    return directory


@pytest.fixture(autouse=True)
def trust_authority(certificates, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates / "authority.crt"))


@contextmanager
def serve_once(certificates, name="node", *, verify_mode=ssl.CERT_NONE, breaks_response=False):
    """Answer one request over TLS, and yield the server's URL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates / f"{name}.crt", certificates / f"{name}.key")
    context.verify_mode = verify_mode
    is_done = threading.Event()

    def answer():
        with context.wrap_socket(listener.accept()[0], server_side=True, do_handshake_on_connect=False) as stream:
            with suppress(OSError):
                stream.recv(65_536)
                stream.sendall(RESPONSE[:-1] if breaks_response else RESPONSE)
                if breaks_response:
                    os.write(stream.fileno(), CORRUPT_RECORD)
            is_done.wait(TIMEOUT_SECONDS)  # A reset could otherwise overtake the alert.

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(TIMEOUT_SECONDS)
        thread = threading.Thread(target=answer)
        thread.start()
        try:
            yield f"https://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            is_done.set()
            thread.join()


async def call(url):
    async with Endpoint(url) as endpoint:
        return await endpoint.call("eth_chainId", [])


async def connect(url):
    async with Endpoint(url) as endpoint:
        await endpoint.connect("/blocks")


def test_certificate_of_a_plain_private_authority_is_accepted(certificates, backend):
    with serve_once(certificates) as url:
        assert anyio.run(call, url, backend=backend) == "0x1"


@pytest.mark.parametrize("use", [call, connect])
@pytest.mark.parametrize(("trusted", "served"), [("stranger", "node"), ("authority", "other")])
def test_unknown_authority_and_wrong_name_are_refused(certificates, monkeypatch, backend, use, trusted, served):
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates / f"{trusted}.crt"))
    with serve_once(certificates, served) as url, pytest.raises(UnreachableError, match="certificate rejected"):
        anyio.run(use, url, backend=backend)


@pytest.mark.parametrize("use", [call, connect])
@pytest.mark.parametrize("fault", [{"verify_mode": ssl.CERT_REQUIRED}, {"breaks_response": True}], ids=str)
def test_failure_of_tls_after_the_handshake_is_a_network_error(certificates, backend, use, fault):
    with serve_once(certificates, **fault) as url, pytest.raises(UnreachableError):
        anyio.run(use, url, backend=backend)

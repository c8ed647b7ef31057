"""PKCS#8 key files and passphrases."""

from base64 import b64decode, b64encode
from pathlib import Path

import pytest

from sequencer.api.keys import PASSPHRASE_VARIABLE, KeyFileError, read_key, read_passphrase, write_key

SEED = bytes(range(32))
DER = bytes.fromhex("302e020100300506032b657004220420") + SEED  # The PKCS#8 structure of RFC 8410, section 7.
SCRYPT_OID = bytes.fromhex("2b06010401da47040b")
PEM = f"-----BEGIN PRIVATE KEY-----\n{b64encode(DER).decode()}\n-----END PRIVATE KEY-----\n"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "secret"


def get_failure(path: Path, passphrase: bytes | None = None) -> str:
    with pytest.raises(KeyFileError) as caught:
        read_key(path, passphrase)
    return caught.value.reason


def test_unencrypted_key_matches_rfc_8410_and_ignores_a_passphrase(path: Path) -> None:
    write_key(path, SEED)
    assert path.read_text() == PEM
    assert read_key(path) == read_key(path, b"unused") == SEED


def test_encrypted_key_requires_its_passphrase(path: Path) -> None:
    write_key(path, SEED, b"secret")
    assert read_key(path, b"secret") == SEED
    assert SCRYPT_OID in b64decode(path.read_text().split("-----")[2])
    assert get_failure(path) == "passphrase_required"
    assert get_failure(path, b"guess") == "wrong_passphrase"


@pytest.mark.parametrize(
    ("content", "reason"),
    [(SEED.hex(), "invalid_key"), (PEM[:60], "invalid_key"), (PEM.replace("K2Vw", "K2Vu"), "invalid_key")],
    ids=["hex", "truncated", "X25519"],
)
def test_file_without_an_ed25519_pem_key_is_rejected(path: Path, content: str, reason: str) -> None:
    assert get_failure(path) == "unreadable"
    path.write_text(content)
    assert get_failure(path) == reason


def test_key_that_others_can_read_causes_a_warning(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    write_key(path, SEED)
    read_key(path)
    assert capsys.readouterr().err == ""
    path.chmod(0o640)
    assert read_key(path) == SEED
    assert str(path) in capsys.readouterr().err


def test_passphrase_file_overrides_the_environment(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(PASSPHRASE_VARIABLE, raising=False)
    assert read_passphrase(None) is None
    monkeypatch.setenv(PASSPHRASE_VARIABLE, "variable")
    path.write_bytes(b"first line\r\nsecond line\n")
    assert (read_passphrase(None), read_passphrase(path)) == (b"variable", b"first line")


@pytest.mark.parametrize("length", [0, 1_024])
def test_empty_or_overlong_passphrase_is_rejected(path: Path, length: int) -> None:
    path.write_text("x" * length)
    with pytest.raises(KeyFileError) as caught:
        read_passphrase(path)
    assert caught.value.reason == "invalid_passphrase"

"""The reader of users' files, and the rule that nothing else reads them."""

import ast
import json
import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

import sequencer
from sequencer.api.encoding import NestingError, parse_json
from sequencer.api.keys import KeyFileError, check_new_passphrase, read_key, read_passphrase, write_key
from sequencer.api.user_files import (
    MAX_DEPTH,
    EncodingError,
    FileError,
    FileLimitError,
    iterate_lines,
    read_file,
    read_hex_secret,
    read_json,
    read_text,
)

SEED = bytes(range(32))
ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be"]
PACKAGE = Path(sequencer.__file__).parent
OWN_FILES = (
    # The reader itself, and the package's data.
    "api/user_files.py",
    "api/contracts/__init__.py",
    "node/home/migrations/steps.py",
    "node/rpc/dashboard/",
    "protocol/native.py",
    # These read only what a node, a command or a test tool has written.
    "api/discovery.py",
    "node/extensions/cargo.py",
    "node/extensions/upgrades/earlier_release.py",
    "node/extensions/upgrades/release_edits.py",
    "node/extensions/upgrades/successor.py",
    "node/extensions/upgrades/switch.py",
    "node/extensions/validity_proofs/service.py",
    "node/home/address_file.py",
    "node/home/migrations/runner.py",
    "node/home/upgrades.py",
    "node/lifecycle/stop_record.py",
    "node/monitoring/logs.py",
    "node/runtime/load.py",
    "node/store/",
    "sdk/private_rollups/keys.py",
    "sdk/sending/journal.py",
    "testing/chaos/",
    "testing/checker/workload.py",
    "testing/conformance/client/checks.py",
    "testing/conformance/client/session.py",
    "testing/devnet/",
    "testing/simulation/failures/explanation.py",
    "testing/simulation/mutants/",
    "testing/simulation/runtime/",
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "file").touch(0o600)
    return tmp_path / "file"


def list_reads(module: ast.Module) -> Iterator[int]:
    """Yield the lines that read a file or standard input. The other uses of `stdin` only ask about it."""
    for node in ast.walk(module):
        match node:
            case ast.Attribute(attr="read_text" | "read_bytes", value=owner):
                if ast.unparse(owner) not in ("encoding", "layout"):  # These modules parse values, not files.
                    yield node.lineno
            case ast.Attribute(value=ast.Attribute(attr="stdin", value=ast.Name("sys")), attr=name):
                if name not in ("isatty", "fileno"):
                    yield node.lineno
            case (
                ast.Call(func=ast.Name("open"), args=[_, *modes])
                | ast.Call(func=ast.Attribute(attr="open"), args=modes)
            ):
                if is_read_mode(node, modes):
                    yield node.lineno
            case _:
                pass


def is_read_mode(call: ast.Call, modes: list[ast.expr]) -> bool:
    """Tell the opening of a file for reading from that for writing, and from other methods of that name."""
    if modes:
        return isinstance(modes[0], ast.Constant) and str(modes[0].value).startswith("r")
    return not any(name in ast.unparse(call.func) for name in ("_adapter.", "_next_blocks.", "self.open"))


def test_only_the_reader_reads_files_of_users() -> None:
    reads = [
        f"{file.relative_to(PACKAGE)}:{line}"
        for file in sorted(PACKAGE.rglob("*.py"))
        if not str(file.relative_to(PACKAGE)).startswith((*OWN_FILES, "cli/testing/data/"))
        for line in list_reads(ast.parse(file.read_text()))
    ]
    assert reads == [], "use sequencer.api.user_files, or add a module that reads only our own files to OWN_FILES"


@pytest.mark.parametrize(
    "code", ["p.read_text()", "p.read_bytes()", "open(p)", "p.open()", "p.open('rb')", "sys.stdin.buffer.read()"]
)
def test_that_rule_finds_each_way_to_read(code: str) -> None:
    assert list(list_reads(ast.parse(code))) == [1]


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_marked_file_has_the_text_of_a_plain_one(path: Path, encoding: str) -> None:
    path.write_bytes('\ufeff{"a":\r\n"é😀"}'.encode(encoding))
    assert read_text(path, 100) == '{"a":\r\n"é😀"}'
    assert read_json(path, 100) == {"a": "é😀"}
    path.write_bytes(f"\ufeff0x{SEED.hex().upper()}\r\n".encode(encoding))
    assert read_hex_secret(path) == SEED


@pytest.mark.parametrize(("encoding", "line"), [("cp1252", 2), ("utf-16-le", 2), ("utf-32", 1)])
def test_other_encoding_is_refused_with_its_file_and_line(path: Path, encoding: str, line: int) -> None:
    path.write_bytes("a\ncafé".encode(encoding))
    with pytest.raises(EncodingError, match=str(path)) as caught:
        read_text(path, 100)
    assert caught.value.line == line


@pytest.mark.parametrize("text", ['{"a": [{"b": 1, "b": 2}]}', "[NaN]", '["\\ud800"]', "[1,]", ""])
def test_ambiguous_or_invalid_json_is_refused_with_its_file(path: Path, text: str) -> None:
    path.write_text(text)
    with pytest.raises(FileError, match=str(path)):
        read_json(path, 100)


def test_limits_are_exact(path: Path) -> None:
    path.write_text("[" * MAX_DEPTH + "]" * MAX_DEPTH)
    assert read_json(path, 2 * MAX_DEPTH)
    with pytest.raises(FileLimitError):
        read_json(path, 2 * MAX_DEPTH - 1)
    path.write_text(f"[{path.read_text()}]")
    with pytest.raises(FileLimitError):
        read_json(path, 1_000)


def test_limit_applies_to_a_pipe() -> None:
    reader, writer = os.pipe()
    with open(reader, "rb"), open(writer, "wb", buffering=0) as pipe:
        pipe.write(bytes(11))
        with pytest.raises(FileLimitError):
            read_file(Path(f"/dev/fd/{reader}"), 10)


def test_brackets_and_escapes_in_strings_are_no_nesting() -> None:
    rng = random.Random(1)

    def draw_text() -> str:
        return "".join(rng.choices('[]{}"\\a', k=rng.randrange(6)))

    for _ in range(500):
        value: object = draw_text()
        depth = rng.randrange(1, 6)
        for _ in range(depth):
            value = rng.choice([[draw_text(), value, draw_text()], {draw_text(): value}])
        text = json.dumps(value).encode()
        assert parse_json(text, max_depth=depth) == value
        with pytest.raises(NestingError):
            parse_json(text, max_depth=depth - 1)


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_marked_passphrase_file_encrypts_with_the_words_that_it_shows(path: Path, encoding: str) -> None:
    path.write_bytes("\ufeffcorrect hörse\r\nmore".encode(encoding))
    passphrase = read_passphrase(path)
    check_new_passphrase(passphrase)
    assert passphrase == "correct hörse".encode()


@pytest.mark.parametrize(
    ("content", "earlier_passphrase", "takes_new_keys"),
    [
        (b"\xef\xbb\xbfhorse\r\n", b"\xef\xbb\xbfhorse", True),
        (b"\xff\xfeh\0i\0\r\0\n\0", b"\xff\xfeh\0i\0\r\0", True),
        (b"\xef\xbb\xbf\r\n", b"\xef\xbb\xbf", False),
        (b"horse \r\n", b"horse ", False),
        (b"caf\xe9\n", b"caf\xe9", False),
        (b"\xff\xfe\x00\xd8\x01\n\x02", b"\xff\xfe\x00\xd8\x01", False),
    ],
    ids=["UTF-8", "UTF-16", "only a mark", "final space", "Latin-1", "random bytes"],
)
def test_key_that_was_encrypted_with_the_bytes_of_a_passphrase_file_opens(
    path: Path, content: bytes, earlier_passphrase: bytes, takes_new_keys: bool
) -> None:
    write_key(path.with_name("key.pem"), SEED, earlier_passphrase)
    path.write_bytes(content)
    assert read_key(path.with_name("key.pem"), read_passphrase(path)) == SEED
    if not takes_new_keys:
        with pytest.raises(KeyFileError, match=str(path)):
            check_new_passphrase(read_passphrase(path))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_lines_do_not_depend_on_the_encoding_or_on_where_a_read_ends(tmp_path, monkeypatch, encoding):
    monkeypatch.setattr("sequencer.api.user_files._CHUNK_BYTES", 1)
    text = "wörld\r\n\n a\x0cb\rlast😀"
    (tmp_path / "lines").write_bytes(text.encode(encoding))
    assert list(iterate_lines(tmp_path / "lines", 8)) == [line for line in text.encode().splitlines() if line]


@pytest.mark.parametrize("chunk_bytes", [4, 100])
@pytest.mark.parametrize("data", [b"a\nbb\n\xff\n", b"a\nbb\nc\0", b"a\nbb\n\xc3"])
def test_line_that_is_not_text_is_named(tmp_path, monkeypatch, chunk_bytes, data):
    monkeypatch.setattr("sequencer.api.user_files._CHUNK_BYTES", chunk_bytes)
    (tmp_path / "lines").write_bytes(data)
    with pytest.raises(EncodingError) as raised:
        list(iterate_lines(tmp_path / "lines", 8))
    assert raised.value.line == 3


def test_endless_line_is_refused(tmp_path):
    (tmp_path / "lines").write_bytes(b"a\n" + b"b" * 9)
    with pytest.raises(FileLimitError, match="line 2 "):
        list(iterate_lines(tmp_path / "lines", 8))

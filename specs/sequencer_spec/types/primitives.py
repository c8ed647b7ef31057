"""The scalar types of encoding.md, "Encoding"."""

from typing import Annotated, TypeAlias

from sequencer_spec.encoding import U16, U32, U64, U64_MAX, Pattern, Range

DIGEST_BYTES = 32
ADDRESS_BYTES = 32
L1_ADDRESS_BYTES = 20
MAX_ITEM_BYTES = 65_536
MAX_LEGS = 16
MAX_COMMITTEE_SIZE = 128
MAX_EXECUTORS = 16
MAX_KEY_BYTES = 128
MAX_VALUE_BYTES = 1_024
SYSTEM_NAMESPACE = 0
SYSTEM_NAME = "system"

Digest: TypeAlias = Annotated[bytes, Range(32, 32)]
PublicKey: TypeAlias = Annotated[bytes, Range(32, 32)]
Address: TypeAlias = PublicKey
Signature: TypeAlias = Annotated[bytes, Range(64, 64)]
ValidatorIndex: TypeAlias = U16
ValidatorId: TypeAlias = U32
Epoch: TypeAlias = U64
View: TypeAlias = U64
Height: TypeAlias = U64
Position: TypeAlias = U64
RollupId: TypeAlias = U32
LegIndex: TypeAlias = Annotated[int, Range(0, MAX_LEGS - 1)]
Identifier: TypeAlias = Annotated[str, Pattern(r"[a-z][a-z0-9_]{0,31}")]
StateKey: TypeAlias = Annotated[str, Pattern(r"[A-Za-z0-9._:/-]{1,128}")]
StateValue: TypeAlias = int | bytes
StoredValue: TypeAlias = Annotated[int, Range(1, U64_MAX)] | Annotated[bytes, Range(1, MAX_VALUE_BYTES)]
"""The value of a key that is present."""
SignerBitmap: TypeAlias = Annotated[bytes, Range(0, MAX_COMMITTEE_SIZE // 8)]
PeerId: TypeAlias = Annotated[str, Range(0, 128)]
L1Address: TypeAlias = Annotated[bytes, Range(20, 20)]
OptionalL1Address: TypeAlias = Annotated[bytes, Range(0, 20)]
L1Signature: TypeAlias = Annotated[bytes, Range(65, 65)]
EncryptionKey: TypeAlias = Annotated[bytes, Range(0, 33)]

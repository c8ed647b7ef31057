"""The optional parts of the protocol (N1)."""

import enum


class Extension(enum.StrEnum):
    """An optional part of the protocol. Its value is the name of its file or directory in `specs/extensions` (N1)."""

    STAKING = "staking"
    DIRECTORY = "directory"
    UPGRADES = "upgrades"
    ENCRYPTION = "encryption"
    BRIDGE = "bridge"
    PLUGINS = "plugins"
    ETHEREUM = "ethereum"
    DEVELOPMENT = "development"
    EXECUTION_CLIENTS = "execution-clients"
    SECURED_ROLLUPS = "secured-rollups"
    VALIDITY_PROOFS = "validity-proofs"
    RPC = "rpc"
    """No genesis has this one, because it concerns only a node's clients."""


PREREQUISITES = {
    Extension.UPGRADES: (Extension.STAKING, Extension.DIRECTORY),
    Extension.DEVELOPMENT: (Extension.ETHEREUM,),
    Extension.SECURED_ROLLUPS: (Extension.STAKING,),
    Extension.VALIDITY_PROOFS: (Extension.SECURED_ROLLUPS, Extension.STAKING),
}
"""All the extensions on which an extension builds."""

ROLLUP_EXTENSIONS = (
    Extension.PLUGINS,
    Extension.ETHEREUM,
    Extension.EXECUTION_CLIENTS,
    Extension.SECURED_ROLLUPS,
    Extension.VALIDITY_PROOFS,
)
"""The extensions that add a kind of rollup."""

EXTENSIONS_BY_KIND = {
    7: Extension.ETHEREUM,
    8: Extension.BRIDGE,
    9: Extension.STAKING,
    10: Extension.SECURED_ROLLUPS,
}
"""The kinds of item that the extensions add (N3)."""

EXTENSIONS_BY_OPERATION = {
    "bond": Extension.STAKING,
    "unbond": Extension.STAKING,
    "set_keys": Extension.STAKING,
    "unjail": Extension.STAKING,
    "accuse": Extension.STAKING,
    "register": Extension.DIRECTORY,
    "set_executor": Extension.DIRECTORY,
    "transfer_seat": Extension.DIRECTORY,
    "decrypt": Extension.ENCRYPTION,
    "set_exit": Extension.BRIDGE,
    "control": Extension.DEVELOPMENT,
    "upload": Extension.SECURED_ROLLUPS,
}
"""The system operations that the extensions add (N3)."""

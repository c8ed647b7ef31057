"""A node's *home*, the directory that holds its settings, keys, genesis and data.

`home` creates and reads it, and `config` defines the settings. `identity` and `peer_directory` derive the node's role
and peers from them. `migrations` converts the home of an earlier release.
"""

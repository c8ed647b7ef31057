"""How a network continues another (continuation.md): `exports` is U2, `inheritance` U3, and `first_state` U4.

The model covers only a predecessor whose directory has never changed.
"""

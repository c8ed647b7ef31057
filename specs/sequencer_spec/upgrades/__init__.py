"""Upgrades (upgrades.md): `exports` is U2 and `genesis` is U3. U4 is in `execution.upgrade`."""

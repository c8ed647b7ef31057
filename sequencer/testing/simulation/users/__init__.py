"""The simulated accounts that submit bundles: ordinary clients, those that encrypt, and validators' operators."""

"""The `key_value`, `transfer` and `amm` VMs, which share one interpreter and differ only in their operations."""

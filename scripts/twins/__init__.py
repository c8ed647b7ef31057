"""Check agreement when two replicas share a key. `scenarios` defines and runs the cases, and `__main__` sweeps them."""

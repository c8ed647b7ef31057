"""Benchmarks of the commit protocol for external rollups. Run them with `python -m scripts.benchmarks.NAME`."""

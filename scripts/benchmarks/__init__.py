"""The benchmarks that `report` runs. Start one with `python -m scripts.benchmarks.NAME`."""

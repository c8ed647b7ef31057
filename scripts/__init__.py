"""Long-running checks, benchmarks and fault injection scenarios. See README.md in this directory."""

"""Check the Helm chart without a container engine."""

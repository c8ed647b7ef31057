"""Execution of legs: the `VM` protocol, the built-in VMs and the evaluation of a bundle across several VMs."""

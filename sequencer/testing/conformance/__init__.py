"""Run the conformance vectors of `specs/vectors` against this node or another implementation.

An *adapter* is a program that passes the vectors' inputs to another implementation (docs/guides/conformance.md).
"""

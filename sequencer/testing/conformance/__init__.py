"""Run the conformance vectors of `specs/vectors` against this node or another implementation."""

"""Measure how completely the conformance vectors test the protocol rules of this node.

A *mutant* is the node with one small change. A vector *catches* it by giving a wrong output, raising an exception or
hanging, and a *survivor* is a mutant that no vector catches. `specs/mutation/README.md` explains how to use the
results.
"""

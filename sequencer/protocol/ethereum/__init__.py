"""Ethereum's data formats: transactions, blocks, accounts, and the binding that keeps a bundle's transactions together.

This package executes nothing itself, so clients and nodes without an EVM rollup do not need the native extension.
"""

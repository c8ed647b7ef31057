"""Ethereum's data formats: transactions, blocks, accounts, and the binding that keeps a bundle's transactions together.

This package executes nothing and does not import py-evm, so clients and nodes without an EVM rollup load it cheaply.
"""

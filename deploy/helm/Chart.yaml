apiVersion: v2
name: sequencer
description: Validators, RPC nodes and executors of a shared sequencer. See docs/guides/kubernetes.md.
version: 0.11.0

"""Autoscaling and provider checks, which run in an operator's process and never inside a node.

The autoscaler (`autoscaler`) asks a pure policy (`policy`) what a pool (`pool`) needs, records that
in a ledger (`ledger`) and acts through a backend (`slurm` or `dstack`). The provider checks list
instances (`providers`) and compare them with the cluster's members (`provider_checks`).
"""

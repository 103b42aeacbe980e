"""The pipeline tier on modeled hardware: hosts with cores, a shared GPU, a disk and a network.

costs       what each game configuration costs on a core and on a GPU
fleets      the hosts that a run can select
learning    how strong each trained model is
sharing     how a host's jobs divide its GPU
disk        a node's files and sample caches
host        a worker whose jobs advance at the speed of its hardware
recorder    the measurements of a run
simulation  one seed, with all twelve game configurations
"""

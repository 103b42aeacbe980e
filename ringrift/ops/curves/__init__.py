"""`ringrift curves`: write the curves of runs or of a cluster for TensorBoard."""

"""Play and analyze single games with a trained model.

`model` is the public interface. `analysis`, `levels`, `options` and `positions` do not import
PyTorch.
"""

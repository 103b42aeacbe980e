"""Play and analyze single games with a trained model.

`model` is the public interface. Only `model` and `search` import PyTorch.
"""

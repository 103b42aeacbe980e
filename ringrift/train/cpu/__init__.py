"""Faster CPU equivalents of the PyTorch modules in `network`.

- `folding`: inference copies with folded batch norm and oneDNN-packed weights.
- `fused`, `winograd`, `tile`: SIMD kernels that run small networks on one CPU core.
- `fused_weights`, `fused_kernels`, `int8_*`: their weights and layers, in float32 or 8 bits.
- `fused_training`, `training_*`, `*_kernels`, `flat_state`: the same for training.
"""

"""ONNX models: the names of their inputs and outputs, their export, and inference with them."""

"""Run model inference for search, in process or through an inference server."""

"""`ringrift serve`: an HTTP server that returns a model's moves (docs/guides/serving.md).

The server process routes requests (`app`, `endpoints`), follows the champions (`follower`) and
queues the requests for worker processes (`pool`). Only a worker (`worker`) imports PyTorch, decodes
positions and searches them (`moves`, `webgame`).
"""

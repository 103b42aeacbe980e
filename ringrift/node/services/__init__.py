"""The services that make up a node. `node.py` lists them in start order."""

"""The HTTP server code that the node and the move server share."""

"""Job context, process setup, GPU errors and durable files."""

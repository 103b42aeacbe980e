"""`ringrift match`: play matches on this machine. `workflow` is the entry point."""

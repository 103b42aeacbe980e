"""Play self-play games and evaluation matches."""

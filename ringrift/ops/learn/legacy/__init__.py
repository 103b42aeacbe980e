"""Read the journals of `ringrift learn` up to release 0.6.0, to convert their runs once."""

"""The options, output and node selection that several commands share."""

"""Store games in shards and turn them into training samples."""

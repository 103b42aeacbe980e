"""Convert recorded games, including those of the RingRift AI service, into archive shards.

`sources` opens a file by its content and reads it with `database` or `json_lines`. `records` parses
each game into a common form, `conversion` replays it, and `batches` groups the results into shards.
"""

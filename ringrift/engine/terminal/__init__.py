"""Interactive terminal play between humans and baseline players.

`session` holds the game and handles commands, `trace` converts games to and from records, and
`board` renders the position and scoreboard. `screen` handles keys and owns the terminal or pipe.
"""

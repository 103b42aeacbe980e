"""Interactive terminal play between humans, baseline players and models.

`session` holds the game and handles commands, and `board` renders the position and scoreboard.
`screen` handles keys and owns the terminal or pipe.
"""

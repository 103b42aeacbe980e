"""Interactive terminal play between humans, baseline players and models.

`session` holds the game and runs typed commands, which is all that `line_mode` needs. On a
terminal, `controller` handles keys and clicks, `draw` renders its state, and `app` connects both to
Textual.
"""

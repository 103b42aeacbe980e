"""Everything that uses Textual: the `dashboard`, terminal `play`, and their shared `draw`."""

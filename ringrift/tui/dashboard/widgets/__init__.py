"""The dashboard's Textual widgets."""

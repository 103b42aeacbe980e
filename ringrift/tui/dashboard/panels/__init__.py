"""Panels and table cells that several screens share."""

"""The terminal dashboard.

Screens are pure functions from cluster data to styled lines. Only `app`, `runner` and `widgets`
import Textual, so text output does not load it.
"""

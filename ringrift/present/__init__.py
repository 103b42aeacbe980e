"""Turn the API's views into plain text, so that commands and the dashboard say the same.

Modules named `*_report` lay out a command's output. The others describe one subject each.
"""

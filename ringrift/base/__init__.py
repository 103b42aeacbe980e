"""The mechanisms that every layer shares: files, text, subprocesses, backoff and formatting.

These modules import no other ringrift package, and no library that is slow to load.
"""

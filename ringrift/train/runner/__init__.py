"""Start job processes quickly, and validate files for import."""

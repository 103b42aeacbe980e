"""Rewrite the generated pages that are out of date."""

from tools.docgen import OUTPUT_DIRECTORY, RENDERERS

for name, render in RENDERERS.items():
    path, content = OUTPUT_DIRECTORY / name, render().encode()
    if not path.exists() or path.read_bytes() != content:
        path.write_bytes(content)
        print(f"Updated {path}")

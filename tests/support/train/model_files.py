"""Build exported model files."""

from ringrift.train.base.model_export import ExportMetadata, stream_export


def add_export_metadata(content: bytes, metadata: ExportMetadata) -> bytes:
    """Return a model file's content with export metadata. Raises `HeaderError`."""
    return b"".join(stream_export([content], metadata))

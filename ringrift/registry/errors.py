"""Errors in resolving model references and reading a cluster's files."""


class ModelError(Exception):
    """The base class for errors in finding or fetching a model."""


class ModelReferenceError(ModelError, ValueError):
    """A model reference is invalid, unknown or ambiguous, or names an unusable file."""


class ModelUnavailableError(ModelError):
    """The list of models or a file cannot be obtained. A later attempt may succeed."""


class FileUnavailableError(ModelUnavailableError):
    """One file is missing. Other files may still be available."""

"""Errors in resolving model references and reading a cluster's files."""

from ringrift.base.errors import UserError


class ModelError(UserError):
    """The base class for errors in finding or fetching a model."""

    exit_code = 1


class ModelReferenceError(ModelError, ValueError):
    """A model reference is invalid, unknown or ambiguous, or names an unusable file."""

    exit_code = 2


class ModelUnavailableError(ModelError):
    """The list of models or a file cannot be obtained. A later attempt may succeed."""


class FileUnavailableError(ModelUnavailableError):
    """One file is missing. Other files may still be available."""

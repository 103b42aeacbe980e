"""Check the promotion certificate in an exported model, without contacting a node."""

import os
from contextlib import suppress
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.text import read_text
from ringrift.base.versions import explain_unreadable
from ringrift.registry.verification import Verification, verify_promotion
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.locate import Need, locate
from ringrift.train.base.header import HeaderError
from ringrift.train.base.model_export import inspect_model_file
from ringrift.wire import certificates
from ringrift.wire.decoding import json_decoder
from ringrift.wire.endorsements import Endorsement
from ringrift.wire.join import PREFIX, read_token
from ringrift.wire.panels import Certificate
from ringrift.wire.views import MemberView
from ringrift.wire.votes import CertificateError

MAX_MEMBER_LIST_BYTES = 8 << 20
MAX_ROOT_BYTES = 64 << 10


class NotCertifiedError(UserError):
    """The model with the hash `sha256` has no certificate, or one that is not accepted."""

    def __init__(self, message: str, sha256: str) -> None:
        super().__init__(message, exit_code=1)
        self.sha256 = sha256


def verify_model(
    file: Path, root: Path | None, members: Path | None
) -> tuple[Certificate, Endorsement | None, Verification]:
    """Return a model's accepted certificate, its endorsement and what they guarantee.

    Args:
        file: An exported model.
        root: The root of a trusted cluster: a data directory, PEM file or token file. Without
            it and `members`, the root of this machine's cluster is used.
        members: A file with the output of `ringrift members --json`.

    Raises:
        NotCertifiedError: The model is uncertified, or its certificate is invalid.
        UserError: A file is unusable.
    """
    hint = ""
    if root is None and members is None and (root := _find_local_root()) is not None:
        hint = f" It was checked against {root}. For another cluster's model, pass --root."
    trusted_root = None if root is None else _read_root(root)
    listed = None if members is None else _read_members(members)
    try:
        model = inspect_model_file(file)
    except OSError as error:
        raise UserError(f"Cannot read {file}: {error.strerror or error}") from error
    except HeaderError as error:
        message = f"{file} is not a valid ringrift model ({error})"
        raise UserError(explain_unreadable(file, error, message)) from error
    if model.export is None or model.export.certificate is None:
        raise NotCertifiedError(
            f"{file} is uncertified. Only exports of models that a panel promoted are certified",
            model.sha256,
        )
    certificate = model.export.certificate
    endorsement = model.export.endorsement
    terms = certificate.evidence.terms
    try:
        if (terms.candidate, terms.config) != (model.sha256, model.config):
            raise CertificateError(f"It certifies another model, {terms.candidate[:12]}.")
        verification = verify_promotion(
            certificate, endorsement=endorsement, root=trusted_root, members=listed
        )
    except CertificateError as error:
        raise NotCertifiedError(
            f"The certificate in {file} is not accepted. {error}{hint}", model.sha256
        ) from error
    if root is None and members is None:
        raise NotCertifiedError(
            f"The certificate in {file} is signed by unknown keys, and this machine is not in a "
            "cluster. Pass --root with the root certificate of a cluster that you trust",
            model.sha256,
        )
    return certificate, endorsement, verification


def _find_local_root() -> Path | None:
    """Return the root certificate of this machine's cluster, if exactly one is readable."""
    with suppress(UserError):
        path = NodePaths(locate(None, None, lambda _: None, Need.CREDENTIALS)).tls / "root.pem"
        return path if os.access(path, os.R_OK) else None
    return None


def _read_root(path: Path) -> bytes:
    """Return the PEM root certificate in a data directory, PEM file or token file."""
    exists = os.access(path, os.F_OK)  # Tolerates invalid names.
    if not exists and str(path).lower().startswith(PREFIX):
        raise UserError(
            "--root takes a file. Save the join token in one, because it contains a secret"
        )
    if exists and path.is_dir():
        path = NodePaths(path).tls / "root.pem"
    try:
        text = read_text(path, MAX_ROOT_BYTES)
        pem = (text if "-----BEGIN" in text else read_token(text).root).encode(errors="replace")
        certificates.read_root(pem)
    except OSError as error:
        raise UserError(
            f"Cannot read the root certificate {path}: {error.strerror or error}"
        ) from error
    except ValueError:
        raise UserError(
            f"Invalid --root {path}: expected a cluster member's data directory, its "
            "tls/root.pem, or a file that holds a whole join token"
        ) from None
    return pem


def _read_members(path: Path) -> list[MemberView]:
    try:
        return json_decoder(list[MemberView]).decode(read_text(path, MAX_MEMBER_LIST_BYTES))
    except OSError as error:
        raise UserError(f"Cannot read {path}: {error.strerror or error}") from error
    except (ValueError, RecursionError) as error:
        raise UserError(
            f"Invalid --members file {path}: expected `ringrift members --json` output ({error})"
        ) from error

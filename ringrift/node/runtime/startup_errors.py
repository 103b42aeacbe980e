"""Tell the startup errors that waiting may fix from those that need an operator."""

import errno

from ringrift.base.lock import LockHeldError
from ringrift.settings.directory import MountError

TEMPORARY_ERRNOS = frozenset(
    {
        # Another process has yet to release a resource.
        *(errno.EADDRINUSE, errno.EAGAIN, errno.EBUSY, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM),
        # The network is not up yet.
        *(errno.EADDRNOTAVAIL, errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETDOWN),
        *(errno.ENETUNREACH, errno.ENOTCONN, errno.ETIMEDOUT),
        # The disk is full, or not mounted properly yet.
        *(errno.EDQUOT, errno.EIO, errno.ENODEV, errno.ENOSPC, errno.EROFS, errno.ESTALE),
    }
)


def is_temporary(error: BaseException | None) -> bool:
    """Return whether an error, or any of its causes, may go away without an operator."""
    if error is None:
        return False
    if isinstance(error, OSError) and error.errno in TEMPORARY_ERRNOS:
        return True
    return isinstance(error, LockHeldError | MountError) or is_temporary(error.__cause__)

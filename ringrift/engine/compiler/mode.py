"""Select ringrift's linker or numba's stock compilation, without importing numba."""

from collections.abc import Mapping

from ringrift.base.errors import UserError

STOCK_NUMBA_VARIABLE = "RINGRIFT_STOCK_NUMBA"


def uses_stock_numba(env: Mapping[str, str]) -> bool:
    """Return whether `env` turns off the linker. Raises `UserError` for an invalid value."""
    value = env.get(STOCK_NUMBA_VARIABLE, "")
    if value.lower() not in ("", "0", "false", "1", "true"):
        raise UserError(
            f"Invalid {STOCK_NUMBA_VARIABLE} {value!r}. Set it to 1 to compile kernels with stock "
            "Numba, or unset it."
        )
    return value.lower() in ("1", "true")

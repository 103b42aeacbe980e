"""Read an inventory from a TOML file, or from the previous system's YAML file."""

from collections.abc import Callable
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB
from ringrift.base.text import read_text
from ringrift.base.toml import TomlError, parse_toml
from ringrift.deploy.inventory import Inventory, InventoryError, build_inventory
from ringrift.deploy.inventory_legacy import convert_legacy, rename_fields
from ringrift.settings.schema import SettingsError
from ringrift.settings.variables import list_variable_warnings

MAX_INVENTORY_BYTES: Final = MIB
LEGACY_SUFFIXES: Final = (".yaml", ".yml")


def load_inventory(path: Path, notify: Callable[[str], None]) -> Inventory:
    """Read and validate an inventory, without contacting any host.

    Args:
        path: The file. Its suffix selects the format.
        notify: Receives messages about the variables, and the parts of a legacy file, that are
            ignored.

    Raises:
        InventoryError: The file is unreadable or invalid. Each line starts with the path.
    """
    is_legacy = path.suffix.lower() in LEGACY_SUFFIXES
    try:
        text = read_text(path, MAX_INVENTORY_BYTES)
        if is_legacy:
            conversion = convert_legacy(text)
            document = conversion.document
            for note in conversion.notes:
                notify(note)
        else:
            document = parse_toml(text)
        inventory = build_inventory(document, path)
    except OSError as error:
        reason = error.strerror or error
        raise InventoryError(f"Cannot read the inventory {path}: {reason}") from None
    except TomlError as error:
        raise InventoryError(f"{path}: {error}") from None
    except SettingsError as error:
        raise InventoryError(str(error)) from None
    except InventoryError as error:
        message = rename_fields(str(error)) if is_legacy else str(error)
        raise InventoryError("\n".join(f"{path}: {line}" for line in message.split("\n"))) from None
    warnings = (each for host in inventory.hosts for each in list_variable_warnings(host.env))
    for warning in dict.fromkeys(warnings):
        notify(f"{path}: {warning}")
    return inventory

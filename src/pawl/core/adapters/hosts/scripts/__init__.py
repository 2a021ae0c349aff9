"""Short shell scripts that run on hosts, and the shell functions that they share."""

from importlib import resources


def load(*names: str) -> str:
    """Concatenate the named shell scripts of this package into one script. The names omit the `.sh`
    extension."""
    return "".join(resources.files(__name__).joinpath(f"{name}.sh").read_text() for name in names)

"""Format the identity of the process that holds a cluster's lock, for display."""


def describe_holder(holder: str) -> str:
    """Format the identity of a pawl process (from `engine.identity`) for display, such as "process
    4711 on vm". Text in any other format is returned unchanged."""
    match holder.split("/"):
        case [host, _, _, pid, _]:
            return f"process {pid} on {host}"
        case _:
            return holder

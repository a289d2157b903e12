"""For how long a server has had the state that tables show; ``None`` if that is not known."""

from lvskeeper.observe.views.director import ServerView, VirtualView


def server_age(server: ServerView) -> float | None:
    """Return the seconds since it went down, got its order, or came up."""
    if not server.up:
        return server.for_seconds
    if server.redispatch is not None and server.suspect:
        return server.redispatch.for_seconds
    if server.override is not None:
        return server.override.state_age
    return server.for_seconds if server.serving and not server.silent else None


def virtual_age(virtual: VirtualView) -> float | None:
    """Return the seconds since the last change of a part of its state."""
    if virtual.override is not None:
        return virtual.override.state_age
    if virtual.silent or (virtual.state == "down" and virtual.quorum):
        return None
    ages = [virtual.for_seconds]
    if virtual.state == "down":  # it was weak until its last server failed
        ages += (server.for_seconds for server in virtual.servers)
    if virtual.flooded and virtual.cookies is not None:
        ages.append(virtual.cookies.for_seconds)
    return min(ages)

"""Compares lvskeeper's figures in one cell with those of two equal runs of keepalived."""

from mission.servers.clients import REQUEST_TIMEOUT


def _compared(figures):
    return {
        "failed requests": figures.failed,
        # A reset is better than a hang, so it must not count where keepalived's session hangs.
        "lost sessions": figures.reset + figures.hung,
        # A late answer is better than a prompt error, so an error counts as a timeout.
        # Clients repeat a SYN after whole seconds; the fractions are CPU time.
        "seconds of wait": round(max(figures.wait, REQUEST_TIMEOUT * bool(figures.failed))),
    }


def faults(own, first, second):
    """Return why the cell fails the judge."""
    found = [f"{own.hung} sessions hang for good"] if own.hung else []
    for name, value in _compared(own).items():
        low, high = sorted(_compared(run)[name] for run in (first, second))
        if value - high > high - low:
            found.append(f"{value} {name}; keepalived has {low} and {high}")
    if not any(run.failed or run.reset or run.hung for run in (first, second)):
        found.append("keepalived loses no client, so the incident has not happened")
    return found


def missed_aim(service, own, first, second):
    """Return how the cell misses its aim, or an empty text. That fails nothing."""
    aim = min(first.failed, second.failed) // 2 if service.sticky else 0
    return f"{own.failed} requests fail; the aim is at most {aim}" if own.failed > aim else ""

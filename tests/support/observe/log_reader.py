"""What a monitor knows that reads only the log, by the rule of docs/guides/logs.md."""


def problems_in(events):
    """Return the cost by kind and subject; *events* are pairs of a name and its fields."""
    known = {}
    for name, fields in events:
        key = fields.get("kind"), fields.get("subject", "")
        if name == "daemon_started":
            known.clear()
        elif name == "problem_began":
            assert fields["remedy"]
            known[key] = fields["cost"]
        elif name == "problem_ended":
            del known[key]
    return known


def problems_of(snapshot):
    """Return the same of the list that `status` shows."""
    worst_last = reversed(snapshot.problems)
    return {(found.kind.value, found.subject): found.cost.value for found in worst_last}

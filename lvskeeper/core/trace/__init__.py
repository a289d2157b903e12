"""Pure: what happened to a client's packets on their way through the director."""

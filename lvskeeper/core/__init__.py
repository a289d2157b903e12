"""Pure logic: no socket, clock, file or process. It takes ``now`` and returns effects."""

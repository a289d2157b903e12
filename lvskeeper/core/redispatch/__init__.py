"""``redispatch``: new connections reach another real server when theirs does not answer."""

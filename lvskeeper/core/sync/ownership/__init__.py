"""No entry says which director served it last, so an outdated one could replace a current one."""

"""One module for each command of ``lvskeeper``, with the same name."""

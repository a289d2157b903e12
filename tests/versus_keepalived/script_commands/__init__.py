"""Generated commands in keepalived and in lvskeeper under that name: what the programs find."""

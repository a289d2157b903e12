"""What the same configuration means to keepalived and to lvskeeper."""

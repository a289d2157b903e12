"""``state_sync``: what to send to the peer, and what to repair after a move."""

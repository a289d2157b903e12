"""What messages call a process of the daemon. "Director" alone would mean the machine."""


def role_label(role: str) -> str:
    """Return the name of *role* at the head of a line."""
    return "IPVS process" if role == "director" else role


def role_title(role: str) -> str:
    """Return the name of *role* in a sentence, without an article."""
    return role_label(role) if role == "director" else f"{role} role"

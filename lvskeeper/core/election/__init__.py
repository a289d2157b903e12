"""Who is master: the conditions of the directors, and how they reach the state machines."""

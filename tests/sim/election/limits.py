"""The exceptions of the matrix; docs/pair.md names each with its reason."""


def limit_of(setup, story, violation):
    return None

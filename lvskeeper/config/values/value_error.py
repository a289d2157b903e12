"""The error for an invalid value."""

from typing import final


@final
class BadValueError(ValueError):
    """Word number *index* is not a valid value."""

    def __init__(self, index: int, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.index = index
        self.message = message
        self.hint = hint
        self.before = 0
        """Number of words before it that belong to it, such as the name of an option."""
        self.usable = False
        """Whether keepalived accepts the words and uses the value *kept*."""
        self.kept: object = None
        self.word = ""
        self.harmless = False
        """Whether that value is what the user meant, so that a warning is enough."""
        self.knows_best = False
        """Whether *hint* fits better than a hint that the form of the word suggests."""
        self.fatal = False
        """Whether keepalived exits because of it."""

    def keep(self, value: object, word: str = "", *, harmless: bool = False) -> BadValueError:
        """Set the value that keepalived would use; return the error itself.

        *word* is the correct word with the same meaning.
        """
        self.usable, self.kept, self.word, self.harmless = True, value, word, harmless
        return self

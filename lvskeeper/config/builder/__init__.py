"""Build the configuration model from directives."""

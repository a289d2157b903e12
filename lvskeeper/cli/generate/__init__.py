"""Makes the manual pages and the completion from the command line's definition."""

"""The rules that find problems in the views of the daemon, and the log that follows their list."""

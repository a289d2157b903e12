"""What can keep this director from being master, apart from links and tracked objects."""

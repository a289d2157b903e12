"""What all features of the router share."""

"""What the scripts of the packages and their units ask lvskeeper to do."""

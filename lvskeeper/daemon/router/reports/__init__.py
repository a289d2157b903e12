"""What operators and their scripts learn of transitions."""

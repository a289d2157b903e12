"""Which clients a virtual server refuses: lists, limits, and the operator's denials."""

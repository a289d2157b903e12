"""What a master holds: virtual addresses, routes, rules and devices."""

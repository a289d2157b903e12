"""The interfaces of instances, and what a master holds there: addresses, routes, rules, devices."""

"""Play the failures of a group of directors in simulated time, with the real VRRP logic."""

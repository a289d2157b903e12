"""`vrrp_resource`: what runs on the master only, such as a service or the claim of an address."""

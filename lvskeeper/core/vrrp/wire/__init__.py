"""The packets of VRRP: encoding, authentication and validation."""

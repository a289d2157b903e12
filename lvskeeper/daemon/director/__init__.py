"""The IPVS process: health checks, the IPVS table, FULLNAT."""

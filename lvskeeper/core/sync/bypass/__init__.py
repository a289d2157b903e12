"""The packets of a copy bypass IPVS, so lvskeeper does for them what IPVS would do."""

"""Neither conntrackd nor IPVS reports the end of a transfer, so lvskeeper infers it."""

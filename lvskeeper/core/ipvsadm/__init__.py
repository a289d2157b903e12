"""Pure: the command line and the output of ipvsadm, with the FULLNAT kernels' additions."""

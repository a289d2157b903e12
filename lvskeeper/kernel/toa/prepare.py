"""The earlier name of :mod:`lvskeeper.kernel.bpf.prepare`."""

from lvskeeper.kernel.bpf.prepare import main

main()

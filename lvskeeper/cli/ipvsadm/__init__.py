"""``lvskeeper ipvs``, which is also installed as ``ipvsadm``."""

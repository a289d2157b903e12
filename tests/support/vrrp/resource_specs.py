"""Resources with the default times."""

from msgspec.structs import replace

from lvskeeper.core.resources.spec import ResourceSpec

PLAIN = ResourceSpec("plain", False, False, interval=10, timeout=30, attempts=3)
ADDRESS = replace(PLAIN, name="address", has_check=True)
SERVICE = replace(ADDRESS, name="service", has_stop=True, warmup=50)
DISK = replace(PLAIN, name="disk", has_stop=True)

"""Names the files of the dumps in keepalived's format."""

from pathlib import PurePath

from lvskeeper.config.model.config import Config
from lvskeeper.daemon.runtime.runtime_dir import DATA_FILE, JSON_FILE, STATS_FILE


def dump_files(config: Config, namespace: str) -> dict[str, str]:
    """Return the path of each dump by its usual name; a relative one is in the folder of dumps."""
    defs = config.global_defs
    own = "_".join(filter(None, (namespace, config.instance))) if defs.data_use_instance else ""
    paths = {}
    for name, given in (
        (DATA_FILE, defs.state_dump_file),
        (STATS_FILE, defs.stats_dump_file),
        (JSON_FILE, defs.json_dump_file),
    ):
        path = PurePath(given, name) if given[-1:] in {"", "/"} else PurePath(given)
        paths[name] = str(path.parent / f"{path.stem}.{own}{path.suffix}" if own else path)
    return paths

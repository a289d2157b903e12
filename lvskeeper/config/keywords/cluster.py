"""Keywords of ``cluster``."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword, Secret
from lvskeeper.config.values import cluster as cluster_values
from lvskeeper.config.values import readers
from lvskeeper.config.values import vrrp as vrrp_values

BLOCK: Final = "cluster"

ROOT_BLOCK: Final = define.block(
    BLOCK,
    "",
    "The nodes of a cluster that use this file, each for itself. `${_NODE}` below this block is "
    "the number of the node that reads the file, so that each can have local addresses of its own: "
    "`10.0.0.${_NODE}0-${_NODE}9`. `lvskeeper check` and a reload read the file for every node, "
    "and reject a local address that two of them have. With `token_file`, `certificate` and `ca`, "
    "the nodes send each other their state, and `lvskeeper status --cluster` shows it.",
)

KEYWORDS: Final = (
    Keyword(
        "node",
        "NAME NUMBER [ADDRESS]",
        "A node. NAME is its host name up to the first dot, or what it gets as `--config-id`. "
        "A node must keep its NUMBER when others leave. At ADDRESS it answers the other nodes.",
        cluster_values.node,
        min_words=3,
        max_words=4,
        key="nodes",
        many=True,
    ),
    define.value(
        "port",
        "1024..65535",
        "TCP port at which each node answers the others, by HTTPS; also the UDP port of "
        "`watch_links`.",
        readers.integer(1024, 65_535),
        default="7443",
    ),
    define.value(
        "token_file",
        "FILE",
        "File with the token that the nodes show each other: 16 or more "
        "characters, the same on all nodes, for instance from `openssl rand -hex 32`.",
        vrrp_values.file_path,
    ),
    define.value(
        "certificate",
        "FILE",
        "Certificate of this node as PEM. It must be valid for the "
        "node's NAME. lvskeeper reads it again when it changes.",
        vrrp_values.file_path,
    ),
    define.secret(
        define.value(
            "key",
            "FILE",
            "Key of `certificate` as PEM, without a password.",
            vrrp_values.file_path,
            default="in the certificate's file",
        ),
        Secret.KEY,
    ),
    define.value(
        "ca",
        "FILE",
        "Certificates as PEM that prove who the other nodes are: of an "
        "authority, or the nodes' own.",
        vrrp_values.file_path,
    ),
    define.flag(
        "share_orders",
        "`drain`, `weight` and `disable` hold on all nodes that have this "
        "keyword, and a node that was away fetches them. `lvskeeper pair` makes the block and "
        "its files.",
    ),
    define.flag(
        "watch_links",
        "The nodes send each other signed heartbeats over every link of their VRRP instances. If a "
        "link keeps its carrier but passes no packets, both test it, and the addresses go to the "
        "node that passes. If only adverts are lost, a master that can serve remains the only one.",
    ),
)

"""`web_listen`: other machines read the metrics, if the file permits them."""

import contextlib
import socket
from functools import partial

import pytest
from support.pair.two_networks import BACK, CLIENT, FRONT, Shape, address, two_networks
from support.waiting import LIMIT, wait_until

from lvskeeper.daemon.control.remote_web import MAX_PER_CLIENT
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.netns import inside

pytestmark = [pytest.mark.integration, pytest.mark.root]

PORT = 9650
PERMITTED, OTHER = address(FRONT, CLIENT), address(FRONT, 77)


def configure(director, *lines):
    text = director.daemon.file.read_text().partition("global_defs")[0]
    director.daemon.file.write_text(text + "\n".join(["global_defs {", *lines, "}\n"]))
    return director.command("reload")


def curl(site, url, *options, source=PERMITTED):
    """Return the status and the body; the status is 000 if the connection fails."""
    words = ["curl", "-sg", "--noproxy", "*", "--interface", source, "-w", "\n%{http_code}"]
    body, _, status = site.client.run([*words, *options, url], check=False).stdout.rpartition("\n")
    return status, body


def test_a_reload_opens_the_pages_to_the_permitted_networks_only(tmp_path):
    with two_networks(tmp_path, Shape(interval=0.2), interval=1) as (site, first, _):
        site.client.ip(f"address add {OTHER}/24 dev {FRONT}")
        base = f"http://{address(FRONT, 1)}:{PORT}"
        first.daemon.start()
        done = configure(first, "web_listen ::", f"web_allow {PERMITTED}, {address(BACK, 0)}/24")
        assert done.returncode == 0
        wait_until(lambda: "lvskeeper_vrrp_state{" in curl(site, f"{base}/metrics")[1])
        assert curl(site, f"{base}/metrics", source=OTHER) == ("000", "")
        first.wait_for("web_client_refused", client=OTHER)
        head = curl(site, f"{base}/metrics", "--compressed", "-D", "-")[1]
        for line in ("Server: lvskeeper\n", "Content-Encoding: gzip", "web_refused_total 1.0"):
            assert line in head
        assert curl(site, f"{base}/")[0] == "200"
        assert curl(site, f"{base}/", "-H", "Host: rebound.example")[0] == "403"
        assert curl(site, f"{base}/metrics", "-H", "Host: lb1.example")[0] == "200"
        assert curl(site, f"{base}/v1/handover", "-d", "{}")[0] == "404"
        assert curl(site, f"{base}/metrics", "-X", "POST")[0] == "405"

        with contextlib.ExitStack() as slow:
            connect = partial(socket.create_connection, (address(BACK, 1), PORT), LIMIT)
            for _ in range(5 * MAX_PER_CLIENT):
                slow.enter_context(inside(site.client.name, connect))
            assert curl(site, f"{base}/metrics")[0] == "200"

        files = first.block.parent
        tls = f"web_certificate {files}/node.pem", f"web_key {files}/node.key"
        configure(first, "web_listen 0.0.0.0", f"web_allow {PERMITTED}", *tls)
        trust = "--cacert", str(files / "ca.pem"), "--resolve", f"lb1:{PORT}:{address(FRONT, 1)}"
        wait_until(lambda: curl(site, f"https://lb1:{PORT}/metrics", *trust)[0] == "200")

        taken = inside(first.host.name, partial(socket.create_server, ("127.0.0.1", PORT + 1)))
        with taken:
            done = configure(first, f"web_listen 127.0.0.1 {PORT + 1}")
            assert done.returncode == ExitStatus.KERNEL
            assert "Address already in use" in done.stdout + done.stderr
            assert "PROBLEM: web_listen: cannot listen" in first.command("status").stdout
        assert curl(site, f"https://lb1:{PORT}/metrics", *trust)[0] == "000"
        done = configure(first, f"web_listen {OTHER}", f"web_allow {PERMITTED}")
        assert f"this machine does not have the address {OTHER}" in done.stderr
        assert done.returncode == 0  # the address may come later

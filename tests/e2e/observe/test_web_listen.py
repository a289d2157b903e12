"""`web_listen`: other machines read the metrics, if the file permits them."""

import contextlib
import json
import shutil
import socket
import subprocess
from functools import partial

import pytest
from support.pair.two_networks import BACK, CLIENT, FRONT, Shape, address, two_networks
from support.waiting import LIMIT, wait_until

from lvskeeper.daemon.control.remote_web import MAX_PER_CLIENT
from lvskeeper.lab.netns import inside

pytestmark = pytest.mark.root

PORT = 9650
PERMITTED, OTHER = address(FRONT, CLIENT), address(FRONT, 77)


def configure(director, *lines, reloads=True):
    text = director.daemon.file.read_text().partition("global_defs")[0]
    director.daemon.file.write_text(text + "\n".join(["global_defs {", *lines, "}\n"]))
    if reloads:
        assert director.command("reload").returncode == 0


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
        configure(first, "web_listen ::", f"web_allow {PERMITTED} {address(BACK, 0)}/24")
        wait_until(lambda: "lvskeeper_vrrp_state{" in curl(site, f"{base}/metrics")[1])
        assert curl(site, f"{base}/metrics", source=OTHER) == ("000", "")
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
            configure(first, f"web_listen 127.0.0.1 {PORT + 1}")
            wait_until(lambda: "Address already in use" in first.snapshot().web_problem)
            assert "PROBLEM: web_listen: cannot listen" in first.command("status").stdout
        assert curl(site, f"https://lb1:{PORT}/metrics", *trust)[0] == "000"


@pytest.mark.long
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="apt-get install prometheus")
def test_prometheus_scrapes_both_directors(tmp_path):
    with two_networks(tmp_path, Shape(), interval=1) as (site, *both):
        for director in both:
            configure(director, "web_listen 0.0.0.0", f"web_allow {PERMITTED}", reloads=False)
        site.start()
        targets = [f"{address(FRONT, director.number)}:{PORT}" for director in both]
        job = {"job_name": "lb", "scrape_interval": "1s", "static_configs": [{"targets": targets}]}
        (file := tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        options = f"--config.file={file}", f"--storage.tsdb.path={tmp_path / 'data'}"
        site.client.popen(["prometheus", *options], stderr=subprocess.DEVNULL)

        def masters():
            query = "--data-urlencode", 'query=lvskeeper_vrrp_state{state="MASTER"}'
            status, body = curl(site, f"http://{PERMITTED}:9090/api/v1/query", *query)
            results = json.loads(body)["data"]["result"] if status == "200" else ()
            return {result["metric"]["instance"]: result["value"][1] for result in results}

        wait_until(lambda: masters() == dict(zip(targets, "10", strict=True)), pause=0.5)

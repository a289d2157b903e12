"""The first `status` names the mistake behind a failed check, a lost mail or a surprising role."""

import pytest
from support.pair.joined_pair import SERVERS, VIP, joined_pair
from support.paths import ROOT
from support.traffic.http_servers import certificates
from support.waiting import wait_until

from lvskeeper.cli.main import main
from lvskeeper.observe.status.text import render_head

pytestmark = [pytest.mark.integration, pytest.mark.root]

SERVER = SERVERS["near1"]
NGINX = """
user root; pid nginx.pid; events { }
http {
  access_log off; ssl_certificate server.pem; ssl_certificate_key server.key;
  server { listen 81 ssl default_server; ssl_reject_handshake on; }
  server { listen 84 default_server; return 404; }
  server { listen 81 ssl; listen 84; server_name www.example.com; return 200; }
  server { listen 82; listen 443 ssl; listen 85; return 200; }
  server { listen 83; return 302 /login; }
  server { listen 86; if ($server_protocol = HTTP/1.0) { return 426; } return 200; }
}
"""
NAMED = "virtualhost www.example.com"


def get(kind="HTTP", lines="", in_url=""):
    return f"{kind}_GET {{\n{lines}\nurl {{\npath /\n{in_url}\n}}\n}}"


CHECKS = {
    81: (get("SSL"), "enable_sni", get("SSL", f"enable_sni\n{NAMED}")),
    82: (get("SSL"), "does not speak TLS", get()),
    443: (get(), "use SSL_GET", get("SSL")),
    83: (get(), "no redirect", get(in_url="status_code 302")),
    84: (get(), "virtualhost", get(lines=NAMED)),
    85: (get(in_url="digest " + "a" * 32), "another page", get(in_url="status_code 200")),
    86: (get(), "http_protocol 1.1", get(lines="http_protocol 1.1")),
    87: ("TCP_CHECK {\n}", "The service is UDP", ""),
}
"""By port: a wrong check, words of the advice, and the check that follows the advice."""


def services(column):
    return "".join(
        f"virtual_server {VIP} {port} {{\nprotocol {'UDP' if port == 87 else 'TCP'}\nlb_kind NAT\n"
        f"delay_loop 1\nretry 0\nreal_server {SERVER} {port} {{\n{row[column]}\n}}\n}}\n"
        for port, row in CHECKS.items()
    )


def instance(lines):
    return (
        "vrrp_instance web {\ninterface eth0\nvirtual_router_id 51\n"
        f"{lines}\nvirtual_ipaddress {{\n{VIP}\n}}\n}}\n"
    )


@pytest.fixture
def pair(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as made:
        yield made


def start(director, text):
    director.daemon.file.write_text(text)
    director.daemon.start()


def says(director, words):
    def head():
        return render_head(director.snapshot(), 0)

    wait_until(lambda: words in head(), head, pause=0.2)


def test_the_advice_for_a_wrong_check_lets_it_pass(pair, tmp_path):
    hosts, one, _ = pair
    certificates(tmp_path)
    (tmp_path / "nginx.conf").write_text(NGINX)
    hosts["near1"].run(["nginx", "-p", str(tmp_path), "-e", "error.log", "-c", "nginx.conf"])
    start(one, services(0))
    says(one, f"0 of {len(CHECKS)} real servers up")
    steps = {problem.subject: problem.remedy for problem in one.snapshot().problems}
    for port, (_, words, _) in CHECKS.items():
        assert words in steps[f"{SERVER}:{port}"]
    one.daemon.file.write_text(services(2))
    assert one.command("reload").returncode == 0

    def results():
        virtuals = one.snapshot().director.virtual_servers
        return {check.detail for virtual in virtuals for check in virtual.servers[0].checks}

    wait_until(lambda: results() == {"ok"}, lambda: str(results()), pause=0.2)


def test_a_backup_says_what_nopreempt_has_done(pair):
    _, one, two = pair
    start(one, instance("nopreempt"))
    one.daemon.wait_for("vrrp_state_changed", new="MASTER")
    start(two, instance("nopreempt\npriority 150"))
    says(two, "despite the higher priority, because of nopreempt")
    assert two.daemon.stop() == 0
    start(two, instance("priority 150"))
    says(one, "nopreempt works only on the director that returns")


def test_status_names_a_missing_process_and_a_lost_mail(pair):
    _, one, _ = pair
    start(
        one,
        "global_defs {\nsmtp_server 127.0.0.1\nnotification_email {\nroot@example.com\n}\n}\n"
        "vrrp_track_process proxy {\nprocess no-proxy\n}\n"
        + instance("smtp_alert\ntrack_process {\nproxy\n}"),
    )
    says(one, "0 with the name (as in `ps -e`) no-proxy, but the quorum is 1")
    says(one, "smtp_server has not taken the last mail")


def test_status_says_why_a_script_may_fail_from_the_start(pair):
    _, one, _ = pair
    start(one, "vrrp_script s {\nscript /bin/false\n}\n" + instance("track_script {\ns\n}"))
    says(one, "no login environment")


def test_rehearse_names_the_sync_group(tmp_path, capsys):
    inner = instance("").replace("web", "inner").replace("eth0", "eth1").replace(VIP, "10.0.0.1")
    weighted = (
        "vrrp_sync_group g {\ngroup {\nweb\ninner\n}\nsync_group_tracking_weight\n}\n"
        "vrrp_script s {\nscript /bin/true\nweight -60\n}\n" + instance("track_script {\ns\n}")
    )
    for text, words in ((instance(""), "one vrrp_sync_group"), (weighted, "keep their priorities")):
        (tmp_path / "a.conf").write_text((text + inner).replace("51", "51\npriority 150"))
        (tmp_path / "b.conf").write_text(text + inner)
        main(["rehearse", str(tmp_path / "a.conf"), str(tmp_path / "b.conf")])
        assert words in "".join(capsys.readouterr())


def test_doctor_names_an_address_in_the_wrong_place(pair):
    _, one, _ = pair
    file = one.daemon.file
    for text, words in (
        (instance("") + f"static_ipaddress {{\n{VIP} dev eth0\n}}\n", "also in static_ipaddress"),
        (instance("").replace(VIP, "203.0.113.9"), "no network of this machine has 203.0.113.9"),
        (instance("unicast_peer {\n198.51.100.3\n}"), "network of eth1, but adverts use eth0"),
    ):
        file.write_text(text)
        assert words in one.command("doctor", "--listen", "0", "-f", str(file)).stdout

"""doctor on a backup reaches the master's virtual servers, although its own IPVS has them too."""

import json

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.site_of_clients import HEADER, Service, Site

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

MASTER, BACKUP = 1, 2
SERVICES = [
    Service(method, "TCP", "", family) for method in ("FNAT", "NAT", "DR") for family in (4, 6)
]


def as_client(site):
    file = str(site.daemons[BACKUP].file)
    found = json.loads(site.command(BACKUP, "doctor", "-f", file, "--listen=3", "-o", "json"))
    return [(it["verdict"], it["text"]) for it in found if it["topic"] == "as client"]


def services_with(found, verdict, words):
    return sum(text.count("tcp ") for grade, text in found if grade == verdict and words in text)


@NEEDS_PROGRAMS
def test_cookies_and_udp_prove_nothing_and_headers_do_not_disturb(tmp_path):
    services = [
        Service("FNAT", "TCP", "syn_proxy always", 4),
        Service("FNAT", "TCP", HEADER, 4),
        Service("FNAT", "TCP", "toa", 4),
        Service("NAT", "UDP", "", 4),
    ]
    with Site(tmp_path, (MASTER, BACKUP), (21,), services).running() as site:
        found = as_client(site)
        assert services_with(found, "ok", "a real server accepts") == 2, found
        assert services_with(found, "ok", "says nothing about the real servers") == 1, found
        assert any("can ask over UDP" in text for _, text in found), found


def test_the_answers_are_those_of_the_master(tmp_path):
    with Site(tmp_path, (MASTER, BACKUP), (21,), SERVICES).running() as site:
        found = as_client(site)
        assert services_with(found, "ok", "a real server accepts") == len(SERVICES), found

        site.command(MASTER, "drain", "--force", "10.0.0.21", "2001:db8:b::21")
        found = as_client(site)
        assert services_with(found, "warning", "is refused") == len(SERVICES), found
        # An ordinary connection would have been a false proof.
        assert site.reached(BACKUP, SERVICES[0]) == {21}

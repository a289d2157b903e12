"""The Vault check of docs/guides/database.md, with two real servers from conda-forge."""

import json
import re
import shutil

import pytest
from support.harness.conda_forge import installed
from support.manual import section
from support.pair.joined_pair import joined_pair
from support.traffic.http_servers import certificates
from support.vrrp.database_site import GUIDE, Machine, guide_block, has_vip
from support.vrrp.databases import start_logged
from support.waiting import wait_until

pytestmark = [
    pytest.mark.root,
    pytest.mark.long,
    pytest.mark.first_namespaces,  # for the download
    pytest.mark.skipif(
        shutil.which("micromamba") is None, reason="needs micromamba to download Vault"
    ),
]

PROBE = section(GUIDE, "Vault").split("```\n")[1]
FILE = re.sub(r"(?ms)^vrrp_check postgres .*?^\}|postgres", "", guide_block("vrrp_check leader"))
FILE = re.sub(r"(?ms)^    HTTP_GET \{.*?^    \}\n", PROBE, FILE)
SEALED = 2
"""The exit status of `vault status`."""


class Vault:
    def __init__(self, program, host, address, folder):
        self._program, self._host, self._authority = program, host, folder / "ca.pem"
        (data := folder / address).mkdir()
        tls = {"tls_cert_file": f"{folder}/server.pem", "tls_key_file": f"{folder}/server.key"}
        first = {
            "leader_api_addr": "https://192.0.2.1:8200",
            "leader_ca_cert_file": str(self._authority),
            "leader_tls_servername": "www.example.com",
        }
        settings = {
            "api_addr": f"https://{address}:8200",
            "cluster_addr": f"https://{address}:8201",
            "disable_mlock": True,
            "listener": {"tcp": {"address": "0.0.0.0:8200", **tls}},
            "storage": {"raft": {"path": str(data), "node_id": address, "retry_join": [first]}},
        }
        (file := data / "vault.json").write_text(json.dumps(settings))
        start_logged(host, [program, "server", f"-config={file}"], data / "log")
        wait_until(lambda: self.run("status").returncode == SEALED, pause=0.5)

    def run(self, *words, token=""):
        variables = {"VAULT_CACERT": str(self._authority), "VAULT_TOKEN": token}
        variables |= {"VAULT_FORMAT": "json", "HOME": str(self._authority.parent)}
        return self._host.run([self._program, *words], env=variables, check=False)

    def unseal(self, key):
        wait_until(lambda: self.run("operator", "unseal", key).returncode == 0, pause=0.5)


def test_the_vip_follows_the_active_server_and_a_sealed_one_is_a_problem(tmp_path):
    certificates(tmp_path)
    with (
        installed(tmp_path / "programs", "vault") as programs,
        joined_pair(tmp_path, FILE) as (_, *directors),
    ):
        old, new = (
            Machine(it, Vault(str(programs / "vault"), it.host, f"192.0.2.{number}", tmp_path))
            for number, it in enumerate(directors, 1)
        )
        done = old.database.run("operator", "init", "-key-shares=1", "-key-threshold=1")
        secrets = json.loads(done.stdout)
        (key,), token = secrets["unseal_keys_b64"], secrets["root_token"]
        for machine in (old, new):
            machine.daemon.start()
            wait_until(lambda it=machine: "status 500" in it.head(), machine.head, pause=0.2)
            assert "instance_fault" in machine.problems()
            machine.database.unseal(key)

        def wait_for_roles(active, standby):
            wait_until(lambda: has_vip(active.host) and not has_vip(standby.host), active.head)
            wait_until(lambda: "REPLICA; no problem" in standby.head(), standby.head, pause=0.2)

        def voters():
            peers = old.database.run("operator", "raft", "list-peers", token=token)
            return peers.stdout.count('"voter": true')

        wait_for_roles(old, new)
        wait_until(lambda: voters() == 2, pause=1)
        assert old.database.run("operator", "step-down", token=token).returncode == 0
        wait_for_roles(new, old)

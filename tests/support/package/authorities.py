"""An installed lvskeeper verifies a server with the authorities of its system, and no others."""

DEBIAN_STORE = """
cp ca.pem /usr/local/share/ca-certificates/test.crt
update-ca-certificates
"""
RHEL_STORE = """
rm -r /etc/ssl/certs
mkdir -p /etc/pki/tls/certs
ln -s /etc/pki/tls/certs /etc/ssl/certs
cp ca.pem /etc/pki/tls/certs/ca-bundle.crt
"""
"""Each makes ca.pem an authority of the system. RHEL has one file, and no names by hash."""
START = """
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem \\
    -subj /CN=localhost -addext subjectAltName=DNS:localhost
cat >check.conf <<END
vrrp_check web {
    interval 0.5
    SSL_GET {
        connect_port 8443
        virtualhost localhost
        verify
        url {
            path /
        }
    }
}
vrrp_instance trust {
    interface eth0
    virtual_router_id 99
    track_check {
        web
    }
    virtual_ipaddress {
        192.0.2.99
    }
}
END
systemd-run --unit=trust-server openssl s_server -www -port 8443 -key $PWD/key.pem -cert $PWD/ca.pem
systemd-run --unit=trust lvskeeper run -f $PWD/check.conf --run-dir $PWD/run --state-dir $PWD/state
"""
AWAIT = """
timeout 300 sh -c 'until lvskeeper status --run-dir run | grep -q "{}"; do
    systemctl is-active -q trust || {{ journalctl -u trust -o cat; exit 1; }}; sleep 0.2
done'
"""


def assert_trusts_the_system(run, add_authority):
    """*run* runs a shell script in a machine that systemd has booted, and fails if that fails."""
    steps = (START, AWAIT.format("certificate is not accepted"), add_authority)
    ending = (AWAIT.format("trust  *MASTER"), "systemctl stop trust trust-server")
    for step in (*steps, *ending):
        run(f"mkdir -p /root/trust/state; cd /root/trust\n{step}")

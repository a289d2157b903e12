"""Parts of a file whose VIP follows the primary of a database."""

PATRONI = "HTTP_GET {\nconnect_port 8008\nurl {\npath /primary\n}\n}"


def check(lines="primary_only", probe=PATRONI, name="leader"):
    return f"vrrp_check {name} {{\n{lines}\n{probe}\n}}\n"


def script(command="/usr/local/bin/is-primary", lines="", name="role"):
    return f'vrrp_script {name} {{\nscript "{command}"\nuser nobody\n{lines}\n}}\n'


def instance(lines="", tracked="track_check {\nleader\n}", name="db", number=10):
    return (
        f"vrrp_instance {name} {{\ninterface eth0\nvirtual_router_id {number}\n"
        f"virtual_ipaddress {{\n192.0.2.{number}/24\n}}\n{tracked}\n{lines}\n}}\n"
    )


SCRIPT = "track_script {\nrole\n}"

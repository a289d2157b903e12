"""Small rule sets with the parts of well-known firewalls that matter to a director.

``front`` is the clients' interface, ``back`` that of the real servers. Port 80 is open, except in
``closed`` ones.
"""

from typing import Final

_FIREWALLD: Final = """
table inet firewalld {
  chain filter_INPUT {
    type filter hook input priority 10; policy accept;
    ct state { established, related } accept
    iifname "lo" accept
    ct state invalid drop
    jump filter_INPUT_POLICIES
    reject with icmpx admin-prohibited
  }
  chain filter_INPUT_POLICIES {
    iifname "front" jump filter_IN_external
    iifname "front" reject with icmpx admin-prohibited
    jump filter_IN_public
    reject with icmpx admin-prohibited
  }
  chain filter_IN_external { jump filter_IN_external_allow; }
  chain filter_IN_external_allow { tcp dport 22 accept; OPEN; }
  chain filter_IN_public { jump filter_IN_public_allow; }
  chain filter_IN_public_allow { }
  chain filter_FORWARD {
    type filter hook forward priority 10; policy accept;
    ct state { established, related } accept
    ct state invalid drop
    reject with icmpx admin-prohibited
  }
}
"""
_UFW: Final = """
table ip filter {
  chain ufw-user-input { OPEN; }
  chain ufw-user-forward { }
  chain ufw-before-input {
    iifname "lo" accept
    ct state related,established accept
    ct state invalid drop
    icmp type echo-request accept
  }
  chain ufw-before-forward { ct state related,established accept; jump ufw-user-forward; }
  chain INPUT {
    type filter hook input priority 0; policy drop;
    jump ufw-before-input
    jump ufw-user-input
  }
  chain FORWARD { type filter hook forward priority 0; policy drop; jump ufw-before-forward; }
}
"""

FIREWALLS: Final = {
    "none": "",
    "firewalld": _FIREWALLD.replace("OPEN", "tcp dport 80 accept"),
    "firewalld, closed": _FIREWALLD.replace("OPEN;", ""),
    "ufw": _UFW.replace("OPEN", "tcp dport 80 accept"),
    "ufw, closed": _UFW.replace("OPEN;", ""),
    "Docker": """
table ip filter {
  chain DOCKER-USER { }
  chain DOCKER { iifname != "docker0" oifname "docker0" drop; }
  chain FORWARD {
    type filter hook forward priority 0; policy drop;
    jump DOCKER-USER
    oifname "docker0" ct state related,established accept
    oifname "docker0" jump DOCKER
    iifname "docker0" accept
  }
}
""",
    "iptables": """
table ip filter {
  chain FORWARD { type filter hook forward priority 0; policy drop; }
}
""",
    "allow-list": """
table inet filter {
  chain input {
    type filter hook input priority 0; policy accept;
    ct state established,related accept
    meta l4proto icmp accept
    tcp dport { 22, 80, 443 } ct state new accept
    drop
  }
}
""",
    "flowtable": """
table inet fast {
  flowtable shortcut { hook ingress priority 0; devices = { front, back }; }
  chain forward {
    type filter hook forward priority 0; policy accept;
    ct state established meta l4proto { tcp, udp } flow add @shortcut
  }
}
""",
}

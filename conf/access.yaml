# yaml-language-server: $schema=../docs/lvskeeper.schema.json
# The same configuration as access.conf, which has the comments.

allow_address_group:
  office: [198.51.100.0/24, "2001:db8:1::/48"]

deny_address_group:
  scanners: [203.0.113.7, 203.0.113.64-95]

virtual_servers:
  - address: 192.0.2.10
    port: 443
    protocol: TCP
    lb_algo: wlc
    lb_kind: NAT
    delay_loop: 5
    deny: scanners
    client_connections: 200
    client_rate: 50/s
    no_track: office
    real_servers:
      - {address: 10.0.0.11, port: 443, TCP_CHECK: {}}

  - address: 192.0.2.10
    port: 8443
    protocol: TCP
    lb_algo: wlc
    lb_kind: NAT
    delay_loop: 5
    allow: office
    client_refusal: drop
    real_servers:
      - {address: 10.0.0.11, port: 8443, TCP_CHECK: {}}

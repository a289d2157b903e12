# yaml-language-server: $schema=../docs/lvskeeper.schema.json
# The same configuration as synproxy.conf, with what is to be said of it.

global_defs:
  router_id: director-1
  defence_tcp_drop: yes
  defence_frag_drop: yes
  defence_udp_drop: yes

local_address_groups:
  lips:
    - 198.51.100.200-203 eth1
    - 2001:db8:64::c8-cb eth1

virtual_servers:
  - address: 192.0.2.10
    port: 443
    protocol: TCP
    lb_algo: wlc
    lb_kind: FNAT
    laddr_group_name: lips
    laddr_ports: 10000-65535
    syn_proxy: yes
    defence_tcp_drop: vip
    delay_loop: 5
    real_servers:
      - {address: 198.51.100.11, port: 443, TCP_CHECK: {connect_timeout: 2}}
      - {address: 198.51.100.12, port: 443, TCP_CHECK: {connect_timeout: 2}}

  - address: 2001:db8:2::10
    port: 443
    protocol: TCP
    lb_algo: wlc
    lb_kind: FNAT
    laddr_group_name: lips
    syn_proxy: above 500/s
    delay_loop: 5
    real_servers:
      - {address: "2001:db8:64::11", port: 443, TCP_CHECK: {connect_timeout: 2}}
      - {address: "2001:db8:64::12", port: 443, TCP_CHECK: {connect_timeout: 2}}

# yaml-language-server: $schema=../docs/lvskeeper.schema.json
# The same configuration as nodes.conf. The cluster stands above all that uses ${_NODE}.

cluster:
  node:
    - [director1, 1]
    - [director2, 2]
    - [director3, 3]

local_address_groups:
  lips:
    - 198.51.100.1${_NODE}0-1${_NODE}7

virtual_servers:
  - address: 192.0.2.10
    port: 80
    protocol: TCP
    lb_algo: mh
    lb_kind: FNAT
    laddr_group_name: lips
    vip_bind_dev: lo
    alpha: yes
    quorum: 2
    real_servers:
      - address: 198.51.100.11
        port: 8080
        TCP_CHECK: {}
      - address: 198.51.100.12
        port: 8080
        TCP_CHECK: {}
      - address: 198.51.100.13
        port: 8080
        TCP_CHECK: {}

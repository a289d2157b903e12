# yaml-language-server: $schema=../docs/lvskeeper.schema.json
# The same configuration as fullnat.conf. Keywords are those of keepalived.conf; blocks are
# mappings; virtual_servers and real_servers are lists; groups are mappings from name to entries.

global_defs:
  router_id: director-1
  script_user: nobody # the service needs script-users.conf: docs/guides/own-service.md

local_address_groups:
  lips:
    - 198.51.100.200-207
    - 198.51.100.220 eth1

virtual_server_groups:
  web:
    - 192.0.2.10 80
    - 192.0.2.16-19 80

virtual_servers:
  - group: web
    protocol: TCP
    lb_algo: wrr
    lb_kind: FNAT
    laddr_group_name: lips

    delay_loop: 5
    connect_timeout: 3
    retry: 2
    delay_before_retry: 0.5

    alpha: yes
    omega: yes
    quorum: 2
    hysteresis: 1
    # A command is one word, arguments and all; a list adds the user and the group.
    quorum_up: /usr/local/bin/announce add 'web tier'
    quorum_down: /usr/local/bin/announce remove 'web tier'

    sorry_server: 198.51.100.90 80

    real_servers:
      - address: 198.51.100.11
        port: 8080
        weight: 3
        inhibit_on_failure: yes
        HTTP_GET:
          urls:
            - path: /health
              status_code: 200 204
              virtualhost: www.example.com
      - address: 198.51.100.12
        port: 8080
        weight: 1
        uthreshold: 20000
        lthreshold: 15000
        notify_down: [/usr/local/bin/tell-somebody rs2, operator]
        TCP_CHECK:
          connect_port: 8081
          connect_timeout: 1

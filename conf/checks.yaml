# yaml-language-server: $schema=../docs/lvskeeper.schema.json
# The same as checks.conf. Several checks of one kind are a list.

track_files:
  - name: drain # echo 1 > /run/drain-12 takes a server out
    file: /run/drain-12

virtual_servers:
  - address: 192.0.2.10
    port: 443
    protocol: TCP
    lb_algo: wlc
    lb_kind: NAT
    delay_loop: 5
    virtualhost: www.example.com
    real_servers:
      - address: 198.51.100.11
        port: 443
        SSL_GET: # HTTP over TLS
          connect_timeout: 2 # for each url
          keep_connection: true # no new handshake for each probe
          verify: yes # valid, and for www.example.com
          ca: /etc/ssl/certs/our-ca.pem
          urls:
            - path: /health
              status_code: 200 204
            - path: /version
              regex: ^release \\d+ # one backslash for PCRE2 is two here
              regex_options: multiline
      - address: 198.51.100.12
        port: 443
        HTTP_GET: # the same without TLS, on another port
          connect_port: 8080
          bindto: 198.51.100.1 # from this address of the director
          urls:
            - path: /health
        TCP_CHECK: # and the port itself has to be open
          connect_timeout: 1
          half_open: true # the server's program sees no connection
        MISC_CHECK: # and a script has to end well; it may say how much
          misc_path: /usr/local/bin/load-of 198.51.100.12
          misc_timeout: 4 # the server is to get: a status of 2 + weight
          misc_dynamic: yes
          user: nobody # the service needs script-users.conf: docs/guides/own-service.md
        FILE_CHECK: # and no number but 0 may stand in a file
          track_file: drain
          weight: 0

  - address: 192.0.2.10
    port: 53
    protocol: UDP
    lb_algo: rr
    lb_kind: NAT
    delay_loop: 5
    real_servers:
      - address: 198.51.100.21
        port: 53
        DNS_CHECK: # asks for the SOA of the root without more
          type: A
          name: www.example.com
          retry: 2
          delay_before_retry: 1 # else delay_loop
      - address: 198.51.100.22
        port: 53
        UDP_CHECK: # any other protocol over UDP
          payload: 1234 0100 0001 0000 0000 0000 00 0006 0001
          require_reply: 1234 xxx0 # x: whatever the server says there
          connect_timeout: 2

  - address: 192.0.2.10
    port: 25
    protocol: TCP
    lb_algo: rr
    lb_kind: NAT
    delay_loop: 5
    real_servers:
      - address: 198.51.100.31
        port: 25
        SMTP_CHECK: # a greeting, and an answer to HELO
          helo_name: lvs1.example.com
      - address: 198.51.100.32
        port: 25
        PING_CHECK: # the machine answers at all
          connect_timeout: 1
        SMTP_CHECK:
          connect_timeout: 2
          host: # this port has to answer, too
            connect_port: 587
            connect_timeout: 2

  - address: 192.0.2.10
    port: 6379
    protocol: TCP
    lb_algo: wlc
    lb_kind: NAT
    delay_loop: 5
    weight: 100 # an agent reports a share of it
    slow_start: 60 # a server that returns gets its share step by step
    on_server_down: reset 5 # clients of a failed server connect to another one
    failover_threshold: 50 # the backup server serves if half of the others fail
    real_servers:
      - address: 198.51.100.41
        port: 6379
        TCP_CHECK: # accepting connections is not enough
          send: PING\r\n
          expect: +PONG
        AGENT_CHECK: # the server drains itself before a deployment
          connect_port: 3333
      - address: 198.51.100.42
        port: 6379
        TCP_CHECK:
          send: PING\r\n
          expect: +PONG
    backup_real_servers:
      - address: 198.51.100.43
        port: 6379
        TCP_CHECK:
          send: PING\r\n
          expect: +PONG

{
  "groups": [
    {
      "name": "lvskeeper",
      "rules": [
        {
          "alert": "LvskeeperOutage",
          "expr": "max by (job, cluster, kind, subject) (lvskeeper_problems{cost=\"outage\"}) or (count by (job, cluster, kind, subject) (lvskeeper_problems{kind=\"service_down\"}) == on (job, cluster) group_left count by (job, cluster) (lvskeeper_info))",
          "for": "30s",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Clients of {{ $labels.subject }} are not served ({{ $labels.kind }}).",
            "description": "Run `lvskeeper status` on the master: it begins with the cause and the next step."
          }
        },
        {
          "alert": "LvskeeperAllGone",
          "expr": "absent(lvskeeper_info) or (max by (job, cluster) (up and on (job, instance) max_over_time(lvskeeper_info[1d])) unless on (job, cluster) lvskeeper_info)",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "No director responds to Prometheus, so no client may be served.",
            "description": "Check `systemctl status lvskeeper` on each director, and the way from Prometheus."
          }
        },
        {
          "alert": "LvskeeperProblem",
          "expr": "lvskeeper_problems{kind=~\"process_dies|address_claimed|adverts_rejected|adverts_blocked|peer_firewall|addresses_differ|vip_not_served|vip_port_gone|own_adverts_arrive|no_master|no_primary|two_primaries|master_unknown|check_cannot_run|fast_failover_off|fifo_fails|tracker_fails|takeover_held|notify_failed|resource_crashes|resource_gave_way|lips_refused|service_in_doubt|proxy_mismatch|certificate_expires|syn_flood|checks_late|conntrack_small|table_full|drift_returns|feature_fails|file_unusable|peer_silent|peer_unfit|file_mistake\"} unless (lvskeeper_problems{kind=\"peer_silent\"} and on (job, cluster) (max_over_time(lvskeeper_vrrp_handover_age_seconds[10m]) unless on (job, instance) lvskeeper_info))",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "A director has a problem: {{ $labels.kind }}.",
            "description": "Run `lvskeeper status` there: it begins with the cause and the next step."
          }
        },
        {
          "alert": "LvskeeperMonitoringFails",
          "expr": "lvskeeper_problems{kind=~\"web_fails|snmp_fails\"}",
          "for": "2m",
          "labels": {
            "severity": "info"
          },
          "annotations": {
            "summary": "A way to monitor a director does not work: {{ $labels.kind }}.",
            "description": "Run `lvskeeper status` there to see why."
          }
        },
        {
          "alert": "LvskeeperGone",
          "expr": "absent(lvskeeper_info) or (up{job=~\".*lvskeeper.*\"} == 0 or (up == 0 and on (job, instance) max_over_time(lvskeeper_info[1d])) or (up and on (job, instance) max_over_time(lvskeeper_info[1d]) unless on (job, instance) lvskeeper_info)) unless on (job, instance) (max_over_time(lvskeeper_vrrp_handover_age_seconds[10m]) unless on (job, instance) lvskeeper_info)",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "lvskeeper does not respond to Prometheus.",
            "description": "Check `systemctl status lvskeeper` and `journalctl -u lvskeeper`."
          }
        },
        {
          "alert": "LvskeeperRoleSilent",
          "expr": "lvskeeper_role_answers == 0",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The {{ $labels.role }} process does not respond, so the state of its services is unknown.",
            "description": "Read `journalctl -u lvskeeper`; the supervisor restarts a process that is stuck."
          }
        },
        {
          "alert": "LvskeeperReloadFailed",
          "expr": "lvskeeper_last_reload_successful == 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The last reload was not fully applied (result: {{ $labels.result }}).",
            "description": "Run `lvskeeper status` to see why, correct the configuration file and reload."
          }
        },
        {
          "alert": "LvskeeperNoMaster",
          "expr": "sum by (job, cluster, vrid, family) (lvskeeper_vrrp_state{state=\"MASTER\"} * on (instance, job, vrrp_instance) group_left (vrid, family) lvskeeper_vrrp_info) < max by (job, cluster, vrid, family) (count by (instance, job, cluster, vrid, family) (lvskeeper_vrrp_info)) unless max by (job, cluster, vrid, family) (count by (instance, job, cluster, vrid, family) (lvskeeper_vrrp_info and on (instance, job, vrrp_instance) (lvskeeper_vrrp_state{state=\"MASTER\"} == 1 or lvskeeper_vrrp_peer_age_seconds < 10))) >= max by (job, cluster, vrid, family) (count by (instance, job, cluster, vrid, family) (lvskeeper_vrrp_info))",
          "for": "15s",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "No director is MASTER of VRID {{ $labels.vrid }} ({{ $labels.family }}).",
            "description": "Run `lvskeeper explain instance NAME` on each director to see why it is not MASTER."
          }
        },
        {
          "alert": "LvskeeperTwoMasters",
          "expr": "lvskeeper_vrrp_contention_seconds > 5",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} has two masters: both have its addresses.",
            "description": "Find both with `lvskeeper explain instance NAME`; adverts are lost in one direction, or in both."
          }
        },
        {
          "alert": "LvskeeperSplitBrain",
          "expr": "count by (job, cluster, vrid, address) (max by (job, cluster, vrid, address, instance) (lvskeeper_vrrp_address * on (instance, job, vrrp_instance) group_left (vrid) lvskeeper_vrrp_info == 1 and on (instance, job, vrrp_instance) lvskeeper_vrrp_state{state=\"MASTER\"} == 1)) > 1",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Several directors are MASTER of {{ $labels.address }}.",
            "description": "Look for a silent link, or a firewall that drops IP protocol 112; `watch_links` helps."
          }
        },
        {
          "alert": "LvskeeperAdvertsMissing",
          "expr": "lvskeeper_vrrp_adverts_missing == 1",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} does not receive the adverts of its master.",
            "description": "Look for a silent link, or a firewall that drops IP protocol 112."
          }
        },
        {
          "alert": "LvskeeperSilentLink",
          "expr": "lvskeeper_vrrp_link_silent == 1",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "No heartbeats pass between the directors on {{ $labels.interface }}.",
            "description": "Run `lvskeeper status` to see which director gets no answer, and check its switch port."
          }
        },
        {
          "alert": "LvskeeperInstanceFault",
          "expr": "lvskeeper_vrrp_state{state=\"FAULT\"} == 1 unless on (instance, job, vrrp_instance) lvskeeper_vrrp_replica == 1",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} is in FAULT and cannot take over.",
            "description": "Run `lvskeeper explain instance NAME` to see each fault and how to correct it."
          }
        },
        {
          "alert": "LvskeeperInstanceImpaired",
          "expr": "lvskeeper_vrrp_impairments > 0",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} is impaired: it serves only while no healthy director does.",
            "description": "Run `lvskeeper explain instance NAME` to see each impairment and how to correct it."
          }
        },
        {
          "alert": "LvskeeperResourceFails",
          "expr": "lvskeeper_vrrp_resource_failures > 0",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The start or the stop of resource {{ $labels.resource }} fails.",
            "description": "Run `lvskeeper explain instance NAME` to see the output of the command."
          }
        },
        {
          "alert": "LvskeeperFlapping",
          "expr": "increase(lvskeeper_vrrp_became_master_total[15m]) > 3",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} became MASTER more than 3 times in 15 minutes.",
            "description": "Run `lvskeeper events -e vrrp_state_changed` to see the cause of each transition."
          }
        },
        {
          "alert": "LvskeeperLate",
          "expr": "increase(lvskeeper_vrrp_late_total[10m]) > 2",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Timers of VRRP instance {{ $labels.vrrp_instance }} fired late.",
            "description": "Check for overload, swapping and snapshots of the VM; `vrrp_rt_priority` helps."
          }
        },
        {
          "alert": "LvskeeperNoPeer",
          "expr": "lvskeeper_vrrp_peer_age_seconds > 60 and on (instance, job, vrrp_instance) lvskeeper_vrrp_state{state=\"BACKUP\"} == 1",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "VRRP instance {{ $labels.vrrp_instance }} received no advert from {{ $labels.peer }} for a minute.",
            "description": "Check that the peer runs and that its adverts arrive."
          }
        },
        {
          "alert": "LvskeeperAddressesRemoved",
          "expr": "increase(lvskeeper_vrrp_holdings_lost_total[10m]) > 0",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Another program removed addresses of {{ $labels.vrrp_instance }}; lvskeeper restored them.",
            "description": "Run `lvskeeper doctor`: it finds settings of networkd and NetworkManager that do this."
          }
        },
        {
          "alert": "LvskeeperBfdDown",
          "expr": "lvskeeper_bfd_session_up == 0",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "BFD session {{ $labels.session }} to {{ $labels.neighbour }} is down.",
            "description": "Run `lvskeeper explain bfd NAME` to see why."
          }
        },
        {
          "alert": "LvskeeperBfdFlapping",
          "expr": "increase(lvskeeper_bfd_flaps_total[15m]) > 3",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "BFD session {{ $labels.session }} went down more than 3 times in 15 minutes.",
            "description": "Run `lvskeeper events -e bfd_session_down` to see the reasons. On a busy machine `bfd_rt_priority` or longer intervals help."
          }
        },
        {
          "alert": "LvskeeperVirtualServerDown",
          "expr": "lvskeeper_virtual_server_state{state=\"down\"} == 1",
          "for": "15s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Virtual server {{ $labels.virtual_server }} is down.",
            "description": "Run `lvskeeper explain vs NAME` to see why each real server is out of service."
          }
        },
        {
          "alert": "LvskeeperVirtualServerSilent",
          "expr": "lvskeeper_virtual_server_silent == 1",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "No client of virtual server {{ $labels.virtual_server }} gets a reply.",
            "description": "Run `lvskeeper doctor`: often a firewall on the director drops the replies."
          }
        },
        {
          "alert": "LvskeeperRealServerSilent",
          "expr": "lvskeeper_real_server_silent == 1 unless on (job, instance, virtual_server, real_server) lvskeeper_real_server_order_age_seconds{weight=\"0\"}",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Clients of real server {{ $labels.real_server }} of {{ $labels.virtual_server }} get no reply.",
            "description": "Run `lvskeeper explain rs NAME`, and look at the firewall and the routes of the server."
          }
        },
        {
          "alert": "LvskeeperRealServerSuspect",
          "expr": "lvskeeper_real_server_suspect == 1 unless on (job, instance, virtual_server, real_server) lvskeeper_real_server_order_age_seconds{weight=\"0\"}",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} accepts no connections, although its checks pass.",
            "description": "Run `lvskeeper explain rs NAME`, and add a check of the port that clients use."
          }
        },
        {
          "alert": "LvskeeperQuorumLost",
          "expr": "lvskeeper_virtual_server_quorum == 0",
          "for": "30s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Virtual server {{ $labels.virtual_server }} has lost its quorum.",
            "description": "Run `lvskeeper explain vs NAME` to see which real servers are down."
          }
        },
        {
          "alert": "LvskeeperRealServerDown",
          "expr": "lvskeeper_real_server_up == 0 unless on (job, instance, virtual_server, real_server) lvskeeper_real_server_order_age_seconds{weight=\"0\"}",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} is down.",
            "description": "Run `lvskeeper explain rs NAME` to see which check fails, and why."
          }
        },
        {
          "alert": "LvskeeperNoSpare",
          "expr": "lvskeeper_problems{kind=\"no_spare\"}",
          "for": "15m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Virtual server {{ $labels.subject }} has no spare real server.",
            "description": "Finish the maintenance; `lvskeeper status overrides` shows who has begun it."
          }
        },
        {
          "alert": "LvskeeperProbesBroken",
          "expr": "increase(lvskeeper_probes_total{result=\"broken\"}[5m]) > 0",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.kind }} probes fail because of a problem on the director itself.",
            "description": "Run `lvskeeper events -e probe_broken` to see the reason."
          }
        },
        {
          "alert": "LvskeeperKernelRefuses",
          "expr": "lvskeeper_virtual_server_refused > 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The kernel refuses a part of virtual server {{ $labels.virtual_server }}.",
            "description": "Run `lvskeeper explain vs NAME` to see which part, and why."
          }
        },
        {
          "alert": "LvskeeperSettingRefused",
          "expr": "lvskeeper_kernel_refusals > 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The kernel refuses an address, a rule, a sysctl or another setting.",
            "description": "Run `lvskeeper status` to see what is missing, and why."
          }
        },
        {
          "alert": "LvskeeperKernelMismatch",
          "expr": "lvskeeper_kernel_mismatches > 0",
          "for": "10s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "A virtual address is missing or on a backup, or a firewall stops clients.",
            "description": "Run `lvskeeper status` to see which."
          }
        },
        {
          "alert": "LvskeeperTableContested",
          "expr": "increase(lvskeeper_repairs_total[10m]) > 5",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Another program changes lvskeeper's services in the kernel's IPVS table.",
            "description": "Run `lvskeeper events -e drift_repaired` to see what it changed."
          }
        },
        {
          "alert": "LvskeeperPortsRunOut",
          "expr": "lvskeeper_local_addresses_used_ratio > 0.8",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The local addresses of group {{ $labels.group }} are running out of ports.",
            "description": "Add local addresses to the group; `lvskeeper status lips` shows the affected real server."
          }
        },
        {
          "alert": "LvskeeperConntrackFull",
          "expr": "lvskeeper_conntrack_entries / lvskeeper_conntrack_limit > 0.8",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The connection-tracking table is more than 80 % full.",
            "description": "Raise net.netfilter.nf_conntrack_max."
          }
        },
        {
          "alert": "LvskeeperNodesDiffer",
          "expr": "lvskeeper_cluster_differences > 0",
          "for": "0s",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The nodes of the cluster differ in their {{ $labels.kind }}.",
            "description": "Run `lvskeeper status --cluster` to see which nodes differ, and in what."
          }
        },
        {
          "alert": "LvskeeperStateNotCarried",
          "expr": "lvskeeper_state_sync_keeps == 0 unless on (job, cluster) (max_over_time(lvskeeper_vrrp_handover_age_seconds[10m]) unless on (job, instance) lvskeeper_info)",
          "for": "2m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "A fail-over now would cut connections.",
            "description": "Run `lvskeeper status sync` to see why."
          }
        }
      ]
    }
  ]
}

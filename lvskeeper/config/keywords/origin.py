"""The programs and versions that have each keyword.

Four versions of keepalived were compared: 1.2.2, the base of Taobao's FULLNAT fork, 2.0.19, the
base of DPVS's keepalived, 2.2.7, 2.4.3, and its repository after that (``git``). *since* is the
first of these with the keyword, not the release that introduced it. The forks have all keywords of
their base. A keyword that is in none of the lists below is lvskeeper's, unless it names a fork.
"""

from typing import Final

from msgspec.structs import replace

from lvskeeper.config.keywords.keyword import Keyword

_OLD: Final = {
    "": (
        "global_defs linkbeat_use_polling static_ipaddress static_routes vrrp_sync_group "
        "vrrp_instance vrrp_script SSL virtual_server_group virtual_server"
    ),
    "global_defs": (
        "router_id notification_email notification_email_from smtp_server smtp_connect_timeout "
        "vrrp_mcast_group4 vrrp_mcast_group6 enable_traps"
    ),
    "SSL": "ca certificate key password",
    "vrrp_sync_group": "group notify_master notify_backup notify_fault notify smtp_alert",
    "vrrp_instance": (
        "state interface virtual_router_id priority advert_int virtual_ipaddress "
        "virtual_ipaddress_excluded virtual_routes authentication nopreempt preempt preempt_delay "
        "mcast_src_ip native_ipv6 track_interface track_script dont_track_primary "
        "garp_master_delay notify_master notify_backup notify_fault notify_stop notify smtp_alert "
        "lvs_sync_daemon_interface debug"
    ),
    "authentication": "auth_type auth_pass",
    "vrrp_script": "script interval weight rise fall",
    "virtual_server": (
        "delay_loop lb_algo lvs_sched lb_kind lvs_method protocol persistence_timeout "
        "persistence_granularity ha_suspend virtualhost alpha omega quorum hysteresis quorum_up "
        "quorum_down sorry_server real_server"
    ),
    "real_server": (
        "weight inhibit_on_failure uthreshold lthreshold notify_up notify_down TCP_CHECK HTTP_GET "
        "SSL_GET SMTP_CHECK MISC_CHECK"
    ),
    "TCP_CHECK": "connect_port bindto connect_timeout",
    "HTTP_GET": "connect_port bindto connect_timeout delay_before_retry url nb_get_retry",
    "SSL_GET": "connect_port bindto connect_timeout delay_before_retry url nb_get_retry",
    "url": "path digest status_code",
    "SMTP_CHECK": "connect_timeout retry delay_before_retry helo_name host",
    "host": "connect_ip connect_port bindto",
    "MISC_CHECK": "misc_path misc_timeout misc_dynamic",
}
_BASE: Final = {
    "": (
        "vrrp_track_process vrrp_track_file bfd_instance track_group garp_group static_rules "
        "net_namespace instance use_pid_dir namespace_with_ipsets child_wait_time "
        "linkbeat_interfaces"
    ),
    "global_defs": (
        "script_user lvs_timeouts nftables enable_snmp_vrrp enable_snmp_keepalived "
        "enable_snmp_checker enable_snmp_rfc enable_snmp_rfcv2 enable_snmp_rfcv3 snmp_socket "
        "vrrp_version vrrp_lower_prio_no_advert vrrp_higher_prio_send_advert "
        "vrrp_check_unicast_src vrrp_skip_check_adv_addr vrrp_strict vrrp_startup_delay "
        "log_unknown_vrids dynamic_interfaces default_interface lvs_sync_daemon "
        "vrrp_garp_master_delay vrrp_garp_master_repeat vrrp_garp_master_refresh "
        "vrrp_garp_master_refresh_repeat vrrp_garp_lower_prio_delay vrrp_garp_lower_prio_repeat "
        "vrrp_garp_interval vrrp_gna_interval vrrp_min_garp notify_fifo vrrp_notify_fifo "
        "lvs_notify_fifo notify_fifo_script vrrp_notify_fifo_script lvs_notify_fifo_script "
        "rs_init_notifies vrrp_notify_priority_changes smtp_helo_name smtp_alert smtp_alert_vrrp "
        "smtp_alert_checker no_checker_emails checker_log_all_failures no_email_faults "
        "vrrp_priority vrrp_no_swap vrrp_rt_priority vrrp_cpu_affinity vrrp_rlimit_rtime "
        "enable_script_security bfd_priority bfd_no_swap bfd_rt_priority bfd_cpu_affinity "
        "bfd_rlimit_rtime lvs_flush lvs_flush_onstop process_names process_name vrrp_process_name "
        "bfd_process_name lvs_process_name checker_priority checker_no_swap checker_rt_priority "
        "checker_cpu_affinity checker_rlimit_rtime vrrp_iptables vrrp_ipsets nftables_priority "
        "nftables_ifindex nftables_counters enable_dbus dbus_service_name "
        "vrrp_netlink_cmd_rcv_bufs vrrp_netlink_cmd_rcv_bufs_force vrrp_netlink_monitor_rcv_bufs "
        "vrrp_netlink_monitor_rcv_bufs_force lvs_netlink_cmd_rcv_bufs "
        "lvs_netlink_cmd_rcv_bufs_force lvs_netlink_monitor_rcv_bufs "
        "lvs_netlink_monitor_rcv_bufs_force process_monitor_rcv_bufs "
        "process_monitor_rcv_bufs_force vrrp_rx_bufs_policy vrrp_rx_bufs_multiplier random_seed "
        "umask"
    ),
    "virtual_server": (
        "ops sh-port sh-fallback mh-port mh-fallback flag-1 flag-2 ip_family persistence_engine "
        "connect_timeout retry delay_before_retry warmup inhibit_on_failure weight "
        "sorry_server_inhibit sorry_server_lvs_method smtp_alert hashed flag-3"
    ),
    "real_server": (
        "lvs_method connect_timeout retry delay_before_retry warmup delay_loop virtualhost alpha "
        "smtp_alert UDP_CHECK DNS_CHECK BFD_CHECK"
    ),
    "TCP_CHECK": (
        "connect_ip bind_port bind_if fwmark retry delay_before_retry warmup delay_loop alpha "
        "log_all_failures"
    ),
    "HTTP_GET": (
        "connect_ip bind_port bind_if fwmark retry warmup delay_loop alpha log_all_failures "
        "virtualhost http_protocol fast_recovery enable_sni"
    ),
    "SSL_GET": (
        "connect_ip bind_port bind_if fwmark retry warmup delay_loop alpha log_all_failures "
        "virtualhost http_protocol fast_recovery enable_sni"
    ),
    "url": ("virtualhost regex regex_options regex_no_match"),
    "MISC_CHECK": ("user retry delay_before_retry warmup delay_loop alpha log_all_failures"),
    "UDP_CHECK": (
        "connect_ip connect_port bindto bind_port bind_if fwmark connect_timeout retry "
        "delay_before_retry warmup delay_loop alpha log_all_failures payload require_reply "
        "min_reply_length max_reply_length"
    ),
    "DNS_CHECK": (
        "connect_ip connect_port bindto bind_port bind_if fwmark connect_timeout retry "
        "delay_before_retry warmup delay_loop alpha log_all_failures type name"
    ),
    "SMTP_CHECK": (
        "connect_ip connect_port bindto bind_port bind_if fwmark warmup delay_loop alpha "
        "log_all_failures"
    ),
    "BFD_CHECK": ("name alpha"),
    "host": (
        "bind_port bind_if fwmark connect_timeout retry delay_before_retry warmup delay_loop "
        "alpha log_all_failures"
    ),
    "vrrp_instance": (
        "version lower_prio_no_advert higher_prio_send_advert strict_mode accept no_accept "
        "promote_secondaries virtual_rules unicast_peer unicast_src_ip old_unicast_checksum "
        "skip_check_adv_addr track_src_ip use_vmac vmac_xmit_base use_ipvlan track_file "
        "track_process track_bfd garp_master_repeat garp_master_refresh "
        "garp_master_refresh_repeat garp_lower_prio_delay garp_lower_prio_repeat "
        "notify_priority_changes notify_master_rx_lower_pri linkbeat_use_polling "
        "kernel_rx_buf_size"
    ),
    "vrrp_sync_group": (
        "track_interface track_script track_file track_process track_bfd "
        "sync_group_tracking_weight notify_stop global_tracking"
    ),
    "vrrp_script": ("timeout user init_fail"),
    "vrrp_track_process": (
        "process param_match weight quorum quorum_max delay terminate_delay fork_delay full_command"
    ),
    "vrrp_track_file": ("file weight init_file"),
    "track_group": ("group"),
    "garp_group": ("garp_interval gna_interval interface interfaces"),
    "bfd_instance": (
        "neighbor_ip neighbour_ip source_ip min_rx min_tx idle_tx multiplier passive ttl hoplimit "
        "max_hops weight vrrp checker"
    ),
}
_NEW: Final = {
    "": "net_namespace_ipvs track_file interface_up_down_delays",
    "global_defs": (
        "checker_process_name startup_script shutdown_script startup_script_timeout "
        "shutdown_script_timeout max_auto_priority min_auto_priority_delay disable_local_igmp "
        "lvs_flush_on_stop vrrp_garp_extra_if vrrp_vmac_garp_intvl vrrp_down_timer_adverts "
        "nftables_ipvs nftables_ipvs_priority nftables_ipvs_start_fwmark vrrp_rlimit_rttime "
        "checker_rlimit_rttime bfd_rlimit_rttime fifo_write_vrrp_states_on_reload vmac_prefix "
        "vmac_addr_prefix reload_check_config reload_time_file reload_repeat reload_file "
        "include_check config_save_dir tmp_config_directory data_use_instance"
    ),
    "vrrp_sync_group": "notify_priority_changes",
    "vrrp_instance": (
        "mcast_dst_ip unicast_fault_no_peer check_unicast_src unicast_ttl vrf use_vmac_addr "
        "garp_extra_if vmac_garp_intvl down_timer_adverts notify_deleted"
    ),
    "track_file": "file weight init_file",
    "virtual_server": "snmp_name",
    "real_server": "snmp_name PING_CHECK FILE_CHECK",
    "PING_CHECK": (
        "connect_ip connect_port bindto bind_port bind_if connect_timeout fwmark retry "
        "delay_before_retry warmup delay_loop alpha log_all_failures"
    ),
    "url": "regex_min_offset regex_max_offset regex_stack",
    "FILE_CHECK": "track_file weight",
}
_LATEST: Final = {
    "global_defs": (
        "use_symlink_paths set_supplementary_groups v3_checksum_as_v2 "
        "snmp_vs_stats_update_interval snmp_rs_stats_update_interval dbus_no_interface_name "
        "vrrp_delay_after_boot vrrp_owner_ignore_adverts json_version iproute_usr_dir "
        "iproute_etc_dir state_dump_file stats_dump_file json_dump_file"
    ),
    "vrrp_instance": (
        "no_virtual_ipaddress auth_hmac owner_ignore_adverts timer_expired_backup "
        "thread_timer_expired v3_checksum_as_v2"
    ),
    "auth_hmac": "key active_key time_window anti_replay mode",
    "bfd_instance": "multihop",
    "HTTP_GET": "sni_name",
    "SSL_GET": "sni_name tls_compliant",
    "url": "tls_compliant",
}

_UNRELEASED: Final = {
    "global_defs": "strict_script_exec",
    "virtual_server": "failover_pool",
    "url": "username password",
}

_GONE: Final = frozenset({"nat_mask", "plugin_dir"})
"""Keywords of 1.2.2 and the FULLNAT fork that 2.0.19 no longer has."""

_ORIGINS: Final = {"1.2.2": "KTD", "2.0.19": "KD", "2.2.7": "K", "2.4.3": "K", "git": "K"}


def _versions() -> dict[tuple[str, str], str]:
    return {
        (block, name): version
        for version, blocks in (
            ("1.2.2", _OLD),
            ("2.0.19", _BASE),
            ("2.2.7", _NEW),
            ("2.4.3", _LATEST),
            ("git", _UNRELEASED),
        )
        for block, names in blocks.items()
        for name in names.split()
    }


_VERSIONS: Final = _versions()


def dated(block: str, keyword: Keyword) -> Keyword:
    """Return *keyword* of *block* with its first version and the programs that have it."""
    if keyword.name in _GONE:
        return replace(keyword, since="1.2.2")
    if since := _VERSIONS.get((block, keyword.name)):
        return replace(keyword, since=since, origin=_ORIGINS[since])
    return keyword

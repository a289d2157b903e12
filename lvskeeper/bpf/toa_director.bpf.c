// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * The director's side of TOA, at its server-side devices. With FULLNAT a packet to a real server has a
 * local address (LIP) as source. conntrack knows the client, and `to_server` adds it as a TCP option.
 *
 * The option is in all packets from the client until the real server has sent more than its SYN-ACK,
 * because any of them may complete the handshake there. So nothing is lost with the state of the
 * programs: after a restart, an open connection gets the option once more, which servers ignore.
 *
 * The packet that carries the option must not outgrow the path. So the client is offered smaller
 * segments, and packets that are too long for the path go without the option.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "connections.h"
#include "toa.h"

#define TOO_BIG 4      /* the code of UNREACHABLE */
#define TOO_BIG_IPV6 2 /* a type of its own */
#define LEAST_MTU 552  /* Linux ignores smaller ones (min_pmtu) */
#define LEAST_MTU_IPV6 1280
#define PATH_LIFE 600000000000ull /* like Linux (mtu_expires) */
#define TCP_OFFSET 12
#define TCP_MSS 2
#define LONGEST 16384 /* of what can be moved; a power of two */

/* The LIPs. All other packets pass after one look-up. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct address);
	__type(value, __u32);
} local SEC(".maps");

/* A virtual server: its address and port (0: all ports), or its firewall mark. */
struct service {
	struct address address;
	__be16 port;
	__u16 unused;
	__u32 mark;
};

/* With the kind of the option for IPv6 clients, or 0 for a server without the option. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct service);
	__type(value, __u32);
} services SEC(".maps");

struct exception {
	struct service service;
	struct address server;
	__be16 port;
	__u16 unused;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct exception);
	__type(value, __u32);
} exceptions SEC(".maps");

/* OPENING: the SYN went out with the option. ESTABLISHED: the server has answered the last packet of the
 * handshake. PLAIN: the SYN needed no option. OLDER: the server has answered the SYN for an older
 * connection on the same ports. ANSWERED is added when its SYN-ACK has come. */
enum state { OPENING, ESTABLISHED, PLAIN, OLDER, ANSWERED = 0x10 };

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 131072);
	__type(key, struct flow);
	__type(value, __u8);
} connections SEC(".maps");

struct path {
	__u64 until; /* nanoseconds since the boot */
	__u64 mtu;
};

/* Real servers behind a smaller MTU than that of the director's device, as routers have reported it. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct address);
	__type(value, struct path);
} paths SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u8[LONGEST]);
} buffer SEC(".maps");

/* The order is that of COUNTERS in kernel/bpf/toa.py. */
enum counter { INSERTED, NO_ROOM, TOO_LONG, SEGMENTED, NO_CONNTRACK, FORGED, COUNTERS };
#include "counters.h"

/* Read a TCP packet from or to a LIP; return false for all others. */
static __always_inline bool parse(struct __sk_buff *skb, bool to_server, struct packet *packet)
{
	return parse_ip(skb, ETHERNET, to_server, packet) &&
	       bpf_map_lookup_elem(&local, &packet->flow.local.address) &&
	       parse_tcp(skb, to_server, packet);
}

/* Note the MTU that a router reports because a packet of one of our connections was too long. */
static __always_inline void learn_path(struct __sk_buff *skb)
{
	__u8 protocol = 0, length = 0, icmp[ICMP_HEADER];
	bool ipv6 = skb->protocol == bpf_htons(ETHERTYPE_IPV6);
	struct packet refused = {};
	__u32 start = ETHERNET + IPV6_HEADER;

	if (bpf_skb_load_bytes(skb, ETHERNET + (ipv6 ? 6 : 9), &protocol, 1))
		return;
	if (protocol != (ipv6 ? PROTOCOL_ICMPV6 : PROTOCOL_ICMP))
		return;
	if (!ipv6) {
		if (bpf_skb_load_bytes(skb, ETHERNET, &length, 1))
			return;
		start = ETHERNET + (length & 15) * 4;
	}
	if (bpf_skb_load_bytes(skb, start, icmp, ICMP_HEADER))
		return;
	if (ipv6 ? icmp[0] != TOO_BIG_IPV6 : icmp[0] != UNREACHABLE || icmp[1] != TOO_BIG)
		return;
	struct path path = {.until = bpf_ktime_get_ns() + PATH_LIFE, .mtu = icmp[6] << 8 | icmp[7]};
	if (path.mtu < (ipv6 ? LEAST_MTU_IPV6 : LEAST_MTU))
		return;
	if (!parse_ip(skb, start + ICMP_HEADER, true, &refused))
		return;
	if (bpf_skb_load_bytes(skb, refused.tcp, &refused.flow.local.port, 2) ||
	    bpf_skb_load_bytes(skb, refused.tcp + 2, &refused.flow.server.port, 2))
		return;
	/* Anybody can send such a report, but only for a connection that he knows. */
	if (bpf_map_lookup_elem(&connections, &refused.flow))
		bpf_map_update_elem(&paths, &refused.flow.server.address, &path, BPF_ANY);
}

/* Return the known MTU of the path to the server, or 0. */
static __always_inline __u32 path_mtu(struct packet *packet)
{
	struct path *path = bpf_map_lookup_elem(&paths, &packet->flow.server.address);

	return path && path->until > bpf_ktime_get_ns() ? path->mtu : 0;
}

/* Return the kind of the option for this connection, or 0. */
static __always_inline __u32 kind_of(struct __sk_buff *skb, struct packet *packet,
				     struct service *service)
{
	struct exception key = {.server = packet->flow.server.address,
				.port = packet->flow.server.port};
	__u32 *kind = 0;

	key.service.mark = skb->mark;
	if (key.service.mark)
		kind = bpf_map_lookup_elem(&services, &key.service);
	if (!kind) {
		key.service = *service;
		kind = bpf_map_lookup_elem(&services, &key.service);
	}
	if (!kind) {
		key.service.port = 0;
		kind = bpf_map_lookup_elem(&services, &key.service);
	}
	if (!kind)
		return 0;
	__u32 *other = bpf_map_lookup_elem(&exceptions, &key);
	if (!other) {
		key.port = 0; /* a real server without a port of its own */
		other = bpf_map_lookup_elem(&exceptions, &key);
	}
	return other ? *other : *kind;
}

/* Move all that follows the first 20 bytes of the TCP header by `size` bytes. */
static __always_inline bool make_room(struct __sk_buff *skb, __u32 start, __u32 size)
{
	__u32 key = 0, length = skb->len - start;
	__u8 *moved = bpf_map_lookup_elem(&buffer, &key);

	if (!moved || bpf_skb_change_tail(skb, skb->len + size, 0))
		return false;
	if (!length)
		return true;
	/* Linux 6.1 learns the range of a length from a mask, and not from a comparison. */
	length--;
	asm volatile("" : "+r"(length));
	length &= LONGEST - 1;
	length++;
	return !bpf_skb_load_bytes(skb, start, moved, length) &&
	       !bpf_skb_store_bytes(skb, start + size, moved, length, 0);
}

/*
 * Write the option over the client's options, where the packet cannot grow. Their loss is harmless in a
 * single packet, but for those of a SYN.
 */
static __always_inline bool overwrite(struct __sk_buff *skb, struct packet *packet, __u8 *option,
				      __u32 size)
{
	__u8 before[TCP_OPTIONS], after[TCP_OPTIONS];

	if (packet->header.flags & SYN || packet->options < size)
		return false;
	__builtin_memset(before, OPTION_NOP, sizeof(before));
	__builtin_memset(after, OPTION_NOP, sizeof(after));
	if (!load_options(skb, packet, before))
		return false;
	__builtin_memcpy(after, option, TOA_LENGTH4);
	if (size == TOA_LENGTH6)
		__builtin_memcpy(after, option, TOA_LENGTH6);
	store_options(skb, packet, before, after);
	return true;
}

static __always_inline void insert(struct __sk_buff *skb, struct packet *packet,
				   struct endpoint *client, __u32 kind)
{
	__u32 size = packet->ipv6 ? TOA_LENGTH6 : TOA_LENGTH4, start = packet->tcp + TCP_HEADER;
	__u32 checksum = packet->tcp + TCP_CHECKSUM, limit = 0, obstacle = COUNTERS;
	__u32 mtu = path_mtu(packet);
	__u8 option[TOA_LENGTH6] = {packet->ipv6 ? kind : TOA_KIND, size};
	__be16 old, new;

	__builtin_memcpy(option + 2, &client->port, 2);
	if (packet->ipv6)
		__builtin_memcpy(option + 4, &client->address, 16);
	else
		__builtin_memcpy(option + 4, &client->address.word[3], 4);
	if (packet->options + size > TCP_OPTIONS)
		obstacle = NO_ROOM;
	else if (skb->gso_size)
		obstacle = SEGMENTED;
	else if (skb->len - start > LONGEST || bpf_check_mtu(skb, 0, &limit, size, 0) ||
		 (mtu && skb->len - ETHERNET + size > mtu))
		obstacle = TOO_LONG;
	if (obstacle != COUNTERS)
		return count(overwrite(skb, packet, option, size) ? INSERTED : obstacle);
	if (!make_room(skb, start, size))
		return count(NO_ROOM);
	if (packet->ipv6)
		bpf_skb_store_bytes(skb, start, option, TOA_LENGTH6, 0);
	else
		bpf_skb_store_bytes(skb, start, option, TOA_LENGTH4, 0);
	/* The rest of `option` is 0 for IPv4, and does not change the sum. */
	__s64 sum = bpf_csum_diff(0, 0, (__be32 *)option, sizeof(option), 0);
	bpf_l4_csum_replace(skb, checksum, 0, sum, 0);

	if (bpf_skb_load_bytes(skb, packet->tcp + TCP_OFFSET, &old, 2))
		return;
	new = old + bpf_htons(size / 4 << 12);
	bpf_skb_store_bytes(skb, packet->tcp + TCP_OFFSET, &new, 2, 0);
	bpf_l4_csum_replace(skb, checksum, old, new, 2);

	__u32 place = ETHERNET + (packet->ipv6 ? 4 : 2);
	if (bpf_skb_load_bytes(skb, place, &old, 2))
		return;
	new = bpf_htons(bpf_ntohs(old) + size);
	bpf_skb_store_bytes(skb, place, &new, 2, 0);
	if (!packet->ipv6)
		bpf_l3_csum_replace(skb, ETHERNET + 10, old, new, 2);
	/* The pseudo header has the length of the segment, which grows by as much. */
	bpf_l4_csum_replace(skb, checksum, old, new, BPF_F_PSEUDO_HDR | 2);
	count(INSERTED);
}

SEC("tc")
int to_server(struct __sk_buff *skb)
{
	struct packet packet = {};
	struct endpoint client = {}, asked = {};

	if (!parse(skb, true, &packet) || packet.header.flags & RST || notes_of(skb) & TOA_SENT)
		return TC_ACT_UNSPEC;
	__u8 *state = bpf_map_lookup_elem(&connections, &packet.flow);
	if (state && packet.header.flags & SYN)
		bpf_map_delete_elem(&connections, &packet.flow);
	else if (state && (*state == ESTABLISHED || *state == OLDER))
		return TC_ACT_UNSPEC;
	note(skb, TOA_SENT);
	/* The client may have sent the option in the name of a director. */
	if (hide_options(skb, &packet, TOA_KIND, TOA_KIND_FORK))
		count(FORGED);
	if (!find(skb, &packet, &client, &asked)) {
		count(NO_CONNTRACK);
		return TC_ACT_UNSPEC;
	}
	struct service service = {.address = asked.address, .port = asked.port};
	__u32 kind = kind_of(skb, &packet, &service);
	__u8 opening = kind ? OPENING : PLAIN;
	if (packet.header.flags & SYN)
		bpf_map_update_elem(&connections, &packet.flow, &opening, BPF_ANY);
	if (kind)
		insert(skb, &packet, &client, kind);
	return TC_ACT_UNSPEC;
}

/* Lower the MSS in a SYN-ACK, so that the client's first full segment has room for the option. */
static __always_inline void reduce_mss(struct __sk_buff *skb, struct packet *packet)
{
	__u8 options[INDEX_MASK + 4] = {};
	if (!load_options(skb, packet, options))
		return;
	/* All systems send the MSS first. */
	if (options[0] != TCP_MSS || options[1] != 4)
		return;
	__u32 mss = options[2] << 8 | options[3], size = packet->ipv6 ? TOA_LENGTH6 : TOA_LENGTH4;
	__u32 mtu = path_mtu(packet), headers = TCP_HEADER + (packet->ipv6 ? IPV6_HEADER : IP_HEADER);
	__u32 fitting = mtu && mtu - headers < mss ? mtu - headers : mss;
	if (mss <= 2 * size)
		return;
	__be16 old = bpf_htons(mss), new = bpf_htons(fitting - size);
	bpf_skb_store_bytes(skb, packet->tcp + TCP_HEADER + 2, &new, 2, 0);
	bpf_l4_csum_replace(skb, packet->tcp + TCP_CHECKSUM, old, new, 2);
}

SEC("tc")
int from_server(struct __sk_buff *skb)
{
	struct packet packet = {};

	if (notes_of(skb) & TOA_RECEIVED)
		return note(skb, 0);
	if (!parse(skb, false, &packet)) {
		learn_path(skb);
		return TC_ACT_UNSPEC;
	}
	if (packet.header.flags & RST)
		return TC_ACT_UNSPEC;
	__u8 *state = bpf_map_lookup_elem(&connections, &packet.flow);
	if (packet.header.flags & SYN) {
		if (!state || *state == ESTABLISHED)
			return note_repetition(skb, &packet);
		if (*state == OLDER)
			return note(skb, IS_REPEATED);
		if ((*state & ~ANSWERED) == OPENING)
			reduce_mss(skb, &packet);
		*state |= ANSWERED;
		note(skb, TOA_RECEIVED | HAS_TOA);
	} else if (!state || (*state != ESTABLISHED && *state != OLDER)) {
		__u8 next = !state || *state & ANSWERED ? ESTABLISHED : OLDER;

		bpf_map_update_elem(&connections, &packet.flow, &next, BPF_ANY);
	}
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "GPL";

// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * Health checks that reach a real server with DR or TUN as clients do: at the virtual address.
 *
 * The director connects to the server's own address, so that the kernel finds the way, and marks the
 * packets. `to_server` writes the virtual address into them when they leave, and adds the header of the
 * tunnel. `from_server` turns the replies back before the kernel, which may own the virtual address, sees
 * them. A reply may arrive at any device, because a server can route its virtual address differently.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "address.h"
#include "passes.h"

#define ETHERNET 14
#define ETHERTYPE_IP 0x0800
#define ETHERTYPE_IPV6 0x86dd
#define IP_HEADER 20
#define IP_LATER_FRAGMENT 0x1fff
#define IP_ID 4
#define IPV6_LABEL 2 /* its last 16 bits */
#define IP_TTL 8
#define IP_CHECKSUM 10
#define IP_SOURCE 12
#define IP_TARGET 16
#define IPV6_HEADER 40
#define IPV6_HOP_LIMIT 7
#define IPV6_SOURCE 8
#define IPV6_TARGET 24
#define TCP_FLAGS 13
#define FIN 0x01
#define SYN 0x02
#define RST 0x04
#define ICMP_HEADER 8
#define GRE_HEADER 4
#define GUE_HEADER 12 /* with that of UDP */
#define PROTOCOL_ICMP 1
#define PROTOCOL_IPIP 4
#define PROTOCOL_TCP 6
#define PROTOCOL_UDP 17
#define PROTOCOL_IPV6 41
#define PROTOCOL_GRE 47
#define PROTOCOL_ICMPV6 58

/* See MARK in kernel/bpf/vip_check.py; the lower bits are the number of the way. */
#define MARK 0x4c560000
#define MARK_MASK 0xffffc000

/*
 * A server may pass a check on, to a container or a pod. One without the virtual address passes it to a
 * director, which knows it by its ID or flow label and its few hops, and drops it.
 */
#define SIGN 0x4c56
#define HOPS 8

/* Nanoseconds in which replies may come. */
#define SECOND 1000000000ull
#define LIFE_OPEN (600 * SECOND) /* a FIN or RST ends it earlier */
#define LIFE_DATAGRAM (60 * SECOND) /* a reply does */
#define LIFE_SYN (3 * SECOND)
#define LIFE_CLOSING SECOND

enum tunnel { NO_TUNNEL, IPIP, GUE, GRE }; /* as Tunnel in health/spec.py */

struct way {
	struct address address; /* the virtual one */
	__u32 tunnel;
	__be16 port; /* of GUE */
	__u16 unused;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct way);
} ways SEC(".maps");

/*
 * One bit for the last 12 bits of each virtual address. Nearly all received packets are none of ours, and
 * this shows it in a few nanoseconds.
 */
#define BITS 4096
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64[BITS / 64]);
} endings SEC(".maps");

/* The virtual addresses. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct address);
	__type(value, __u32);
} virtual_addresses SEC(".maps");

/* What the reply of a server looks like. */
struct reply {
	struct address address, director;
	__be16 local, remote; /* ports; an ICMP echo has its identifier in `local` */
	__u8 mac[6];	      /* of the neighbour that sends it, or 0 for any */
	__u8 protocol, unused;
};

struct check {
	struct address server;
	__u64 until;
	__u32 closing;
	__u32 device; /* by which it has left */
	__u8 mac[6];  /* of that device */
	__u16 unused;
};

/*
 * The check that a reply belongs to. The kernel may use one local port for several servers at the same
 * time, so the neighbour's MAC address decides first. Servers that send from another one than they
 * receive at have an entry without it.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 65536);
	__type(key, struct reply);
	__type(value, struct check);
} replies SEC(".maps");

struct endpoint {
	struct address address;
	__be16 port;
	__u8 protocol, unused;
};

/* When a server last refused packets in a tunnel, because it has no device for them. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct endpoint);
	__type(value, __u64);
} refusals SEC(".maps");

struct packet {
	struct address source, target;
	__be16 source_port, target_port;
	__u32 next; /* offset of what follows the IP header */
	__u8 protocol, type;
	bool ipv6;
	bool passed_on; /* see SIGN */
};

/* Read the IP header at `start`. */
static __always_inline bool parse_ip(struct __sk_buff *skb, __u32 start, struct packet *packet)
{
	union {
		__u8 bytes[IPV6_HEADER];
		__be16 halves[IPV6_HEADER / 2];
		__be32 words[IPV6_HEADER / 4];
	} header;

	if (skb->protocol == bpf_htons(ETHERTYPE_IP)) {
		if (bpf_skb_load_bytes(skb, start, &header, IP_HEADER) ||
		    header.halves[3] & bpf_htons(IP_LATER_FRAGMENT))
			return false;
		packet->protocol = header.bytes[9];
		packet->source = mapped(header.words[3]);
		packet->target = mapped(header.words[4]);
		packet->next = start + (header.bytes[0] & 15) * 4;
		packet->ipv6 = false;
		packet->passed_on = header.halves[IP_ID / 2] == bpf_htons(SIGN) && header.bytes[IP_TTL] < HOPS;
		return true;
	}
	if (skb->protocol != bpf_htons(ETHERTYPE_IPV6) ||
	    bpf_skb_load_bytes(skb, start, &header, IPV6_HEADER))
		return false;
	packet->protocol = header.bytes[6];
	__builtin_memcpy(&packet->source, header.bytes + IPV6_SOURCE, 16);
	__builtin_memcpy(&packet->target, header.bytes + IPV6_TARGET, 16);
	packet->next = start + IPV6_HEADER;
	packet->ipv6 = true;
	packet->passed_on = header.halves[IPV6_LABEL / 2] == bpf_htons(SIGN) &&
			    header.bytes[IPV6_HOP_LIMIT] < HOPS;
	return true;
}

static __always_inline bool is_icmp(struct packet *packet)
{
	return packet->protocol == (packet->ipv6 ? PROTOCOL_ICMPV6 : PROTOCOL_ICMP);
}

static __always_inline bool is_echo(struct packet *packet, bool reply)
{
	if (packet->ipv6)
		return packet->type == (reply ? 129 : 128);
	return packet->type == (reply ? 0 : 8);
}

/* Read the ports, or the type and the identifier of an ICMP message. */
static __always_inline bool parse_ports(struct __sk_buff *skb, struct packet *packet)
{
	__be16 halves[4];

	if (bpf_skb_load_bytes(skb, packet->next, halves, sizeof(halves)))
		return false;
	packet->source_port = halves[0];
	packet->target_port = halves[1];
	packet->type = 0;
	if (is_icmp(packet)) {
		packet->type = *(__u8 *)halves;
		packet->source_port = is_echo(packet, false) ? halves[2] : 0;
		packet->target_port = is_echo(packet, true) ? halves[2] : 0;
		return true;
	}
	return packet->protocol == PROTOCOL_TCP || packet->protocol == PROTOCOL_UDP;
}

/*
 * Replace an address of the header in front of the packet. Where the card has summed up a received packet,
 * its sum stays right for IPv6, whose header has no checksum of its own.
 */
static __always_inline void replace(struct __sk_buff *skb, struct packet *packet, bool source,
				    struct address *old, struct address *new)
{
	__u32 checksum = packet->next;
	__u64 flags = 0;

	if (packet->protocol == PROTOCOL_TCP)
		checksum += 16;
	else if (packet->protocol == PROTOCOL_UDP)
		checksum += 6, flags = BPF_F_MARK_MANGLED_0;
	else
		checksum += 2;
	if (packet->ipv6) {
		__s64 difference = bpf_csum_diff(old->word, 16, new->word, 16, 0);

		if (!source)
			flags |= BPF_F_PSEUDO_HDR;
		bpf_skb_store_bytes(skb, ETHERNET + (source ? IPV6_SOURCE : IPV6_TARGET), new, 16, 0);
		bpf_l4_csum_replace(skb, checksum, 0, difference, flags);
		return;
	}
	bpf_l3_csum_replace(skb, ETHERNET + IP_CHECKSUM, old->word[3], new->word[3], 4);
	bpf_skb_store_bytes(skb, ETHERNET + (source ? IP_SOURCE : IP_TARGET), &new->word[3], 4, 0);
	if (packet->protocol != PROTOCOL_ICMP)
		bpf_l4_csum_replace(skb, checksum, old->word[3], new->word[3],
				    flags | BPF_F_PSEUDO_HDR | 4);
}

static __always_inline void replace_half(struct __sk_buff *skb, __u32 at, __be16 new)
{
	__be16 old;

	if (bpf_skb_load_bytes(skb, ETHERNET + at, &old, 2))
		return;
	bpf_l3_csum_replace(skb, ETHERNET + IP_CHECKSUM, old, new, 2);
	bpf_skb_store_bytes(skb, ETHERNET + at, &new, 2, 0);
}

/* See SIGN. A ping asks whether the server itself has the address. */
static __always_inline void sign(struct __sk_buff *skb, struct packet *packet)
{
	__u8 hops = is_icmp(packet) ? 1 : HOPS;
	__be16 sign = bpf_htons(SIGN);

	if (packet->ipv6) {
		bpf_skb_store_bytes(skb, ETHERNET + IPV6_HOP_LIMIT, &hops, 1, 0);
		bpf_skb_store_bytes(skb, ETHERNET + IPV6_LABEL, &sign, 2, 0);
	} else {
		replace_half(skb, IP_TTL, bpf_htons(hops << 8 | packet->protocol));
		replace_half(skb, IP_ID, sign);
	}
}

/* Put the packet into the tunnel, as IPVS does it for clients. */
static __always_inline bool encapsulate(struct __sk_buff *skb, struct packet *packet, struct way *way,
					struct address *server)
{
	__u8 inner = packet->ipv6 ? PROTOCOL_IPV6 : PROTOCOL_IPIP, protocol = inner;
	__u64 flags = packet->ipv6 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV4;
	__u32 length = skb->len - ETHERNET, more = 0;
	__u32 header = packet->ipv6 ? IPV6_HEADER : IP_HEADER;
	union {
		__u8 bytes[GUE_HEADER];
		__be16 halves[GUE_HEADER / 2];
	} tunnel = {};

	if (way->tunnel == GRE) {
		protocol = PROTOCOL_GRE;
		more = GRE_HEADER;
		flags |= BPF_F_ADJ_ROOM_ENCAP_L4_GRE;
		tunnel.halves[1] = skb->protocol;
	} else if (way->tunnel == GUE) {
		protocol = PROTOCOL_UDP;
		more = GUE_HEADER;
		flags |= BPF_F_ADJ_ROOM_ENCAP_L4_UDP;
		tunnel.halves[0] = packet->source_port;
		tunnel.halves[1] = way->port;
		tunnel.halves[2] = bpf_htons(length + GUE_HEADER);
		tunnel.bytes[9] = inner;
	}
	if (bpf_skb_adjust_room(skb, header + more, BPF_ADJ_ROOM_MAC, flags | BPF_F_ADJ_ROOM_FIXED_GSO))
		return false;
	if (packet->ipv6) {
		__be32 outer[IPV6_HEADER / 4] = {bpf_htonl(0x60000000),
						 bpf_htonl((length + more) << 16 | protocol << 8 | 64)};

		__builtin_memcpy(outer + 2, &packet->source, 16);
		__builtin_memcpy(outer + 6, server, 16);
		bpf_skb_store_bytes(skb, ETHERNET, outer, sizeof(outer), 0);
	} else {
		__be32 outer[IP_HEADER / 4] = {bpf_htonl(0x45000000 | (length + more + IP_HEADER)), 0,
					       bpf_htonl(64 << 24 | protocol << 16),
					       packet->source.word[3], server->word[3]};
		__u32 sum = bpf_csum_diff(0, 0, outer, sizeof(outer), 0);

		sum = (sum & 0xffff) + (sum >> 16);
		sum = (sum & 0xffff) + (sum >> 16);
		((__u16 *)outer)[5] = ~sum;
		bpf_skb_store_bytes(skb, ETHERNET, outer, sizeof(outer), 0);
	}
	if (more == GRE_HEADER)
		bpf_skb_store_bytes(skb, ETHERNET + header, &tunnel, GRE_HEADER, 0);
	else if (more)
		bpf_skb_store_bytes(skb, ETHERNET + header, &tunnel, GUE_HEADER, 0);
	return true;
}

static __always_inline __u8 tcp_flags(struct __sk_buff *skb, struct packet *packet)
{
	__u8 flags = 0;

	if (packet->protocol == PROTOCOL_TCP)
		bpf_skb_load_bytes(skb, packet->next + TCP_FLAGS, &flags, 1);
	return flags;
}

static __always_inline bool is_same(struct address *one, struct address *other)
{
	__u32 difference = 0;

	for (int word = 0; word < 4; word++)
		difference |= one->word[word] ^ other->word[word];
	return !difference;
}

/* Begin, prolong or end the time for `reply`, because the check `sent` sends a packet. */
static __noinline int follow(struct reply *reply, struct check *sent, __u32 flags)
{
	bool tcp = reply->protocol == PROTOCOL_TCP;
	__u64 now = bpf_ktime_get_ns();

	if (!tcp || flags & SYN) {
		sent->until = now + (tcp ? LIFE_SYN : LIFE_DATAGRAM);
		return bpf_map_update_elem(&replies, reply, sent, BPF_ANY);
	}
	struct check *check = bpf_map_lookup_elem(&replies, reply);
	if (!check || !is_same(&check->server, &sent->server))
		return 0;
	check->closing |= flags & (FIN | RST);
	check->until = flags & RST ? 0 : now + (check->closing ? LIFE_CLOSING : LIFE_OPEN);
	return 0;
}

static __always_inline void expect_reply(struct __sk_buff *skb, struct packet *packet,
					 struct address *from)
{
	struct reply reply = {*from, packet->source, packet->source_port, packet->target_port,
			      .protocol = packet->protocol};
	struct check sent = {packet->target, .device = skb->ifindex};
	__u8 flags = tcp_flags(skb, packet);

	bpf_skb_load_bytes(skb, 6, sent.mac, sizeof(sent.mac));
	follow(&reply, &sent, flags);
	if (!bpf_skb_load_bytes(skb, 0, reply.mac, sizeof(reply.mac)))
		follow(&reply, &sent, flags);
}

SEC("tc")
int to_server(struct __sk_buff *skb)
{
	__u32 mark = skb->mark;
	struct packet packet;

	if ((mark & MARK_MASK) != MARK || notes_of(skb) & CHECK_SENT)
		return TC_ACT_UNSPEC;
	struct way *way = bpf_map_lookup_elem(&ways, &mark);
	if (!way || !parse_ip(skb, ETHERNET, &packet) || !parse_ports(skb, &packet))
		return TC_ACT_UNSPEC;

	struct address server = packet.target;
	expect_reply(skb, &packet, &way->address);
	replace(skb, &packet, false, &server, &way->address);
	sign(skb, &packet);
	if (way->tunnel != NO_TUNNEL && !encapsulate(skb, &packet, way, &server))
		return TC_ACT_SHOT;
	return note(skb, CHECK_SENT);
}

/* Return the check that waits for `reply`, a packet with these TCP flags. */
static __always_inline struct check *waiting(struct reply *reply, __u8 flags)
{
	struct check *check = bpf_map_lookup_elem(&replies, reply);

	if (check && check->closing && flags & SYN)
		check->until = 0; /* another program has the port now */
	return check && check->until > bpf_ktime_get_ns() ? check : 0;
}

/* Return the check that `reply` answers; nothing for the packets of others. */
static __always_inline struct check *check_of(struct __sk_buff *skb, struct reply *reply, __u8 flags)
{
	struct check *any = waiting(reply, flags);

	bpf_skb_load_bytes(skb, 6, reply->mac, sizeof(reply->mac));
	struct check *check = waiting(reply, flags) ?: any;
	if (!check)
		return 0;
	if (flags & RST || reply->protocol != PROTOCOL_TCP) {
		check->until = flags & RST ? 0 : bpf_ktime_get_ns() + LIFE_CLOSING;
		if (any && is_same(&any->server, &check->server))
			any->until = check->until;
	}
	return check;
}

static __always_inline bool is_error(struct packet *packet)
{
	if (packet->ipv6)
		return packet->type && packet->type < 5;
	return packet->type == 3 || packet->type == 11 || packet->type == 12;
}

/* Make an ICMP error speak of the address that the director has connected to. */
static __always_inline void translate_error(struct __sk_buff *skb, struct packet *packet)
{
	__u32 start = packet->next + ICMP_HEADER;
	struct packet inner = {};

	if (!parse_ip(skb, start, &inner))
		return;
	bool has_ports = parse_ports(skb, &inner);
	if (inner.protocol == PROTOCOL_IPIP || inner.protocol == PROTOCOL_IPV6 ||
	    inner.protocol == PROTOCOL_GRE || inner.protocol == PROTOCOL_UDP) {
		struct endpoint key = {.address = inner.target, .protocol = inner.protocol};
		__u64 now = bpf_ktime_get_ns();

		if (inner.protocol == PROTOCOL_UDP)
			key.port = inner.target_port;
		bpf_map_update_elem(&refusals, &key, &now, BPF_ANY);
	}
	if (!has_ports || !bpf_map_lookup_elem(&virtual_addresses, &inner.target))
		return;
	struct reply reply = {inner.target, inner.source, inner.source_port, inner.target_port,
			      .protocol = inner.protocol};
	struct check *check = check_of(skb, &reply, 0);
	if (!check)
		return;
	struct address *server = &check->server;
	__s64 difference = bpf_csum_diff(inner.target.word, 16, server->word, 16, 0);
	if (inner.ipv6)
		bpf_skb_store_bytes(skb, start + IPV6_TARGET, server, 16, 0);
	else
		bpf_skb_store_bytes(skb, start + IP_TARGET, &server->word[3], 4, 0);
	bpf_l4_csum_replace(skb, packet->next + 2, 0, difference, 0);
	if (bpf_map_lookup_elem(&virtual_addresses, &packet->source))
		replace(skb, packet, true, &packet->source, server);
}

/* Return false for packets that are not from a virtual address, not ICMP, and no check. */
static __always_inline bool may_concern(struct __sk_buff *skb)
{
	__u8 *ip = (void *)(long)skb->data + ETHERNET, *end = (void *)(long)skb->data_end;
	__u32 ending, key = 0;

	if (skb->protocol == bpf_htons(ETHERTYPE_IP)) {
		if (ip + IP_HEADER > end || ip[9] == PROTOCOL_ICMP || ip[IP_TTL] < HOPS)
			return true;
		ending = (ip[14] & 15) << 8 | ip[15];
	} else if (skb->protocol == bpf_htons(ETHERTYPE_IPV6)) {
		if (ip + IPV6_HEADER > end || ip[6] == PROTOCOL_ICMPV6 || ip[IPV6_HOP_LIMIT] < HOPS)
			return true;
		ending = (ip[22] & 15) << 8 | ip[23];
	} else {
		return false;
	}
	__u64 *bits = bpf_map_lookup_elem(&endings, &key);
	__u32 word = ending >> 6;
	/* Linux 6.1 learns the range of a value from a mask, which clang would leave out. */
	asm volatile("" : "+r"(word));
	return !bits || bits[word & (BITS / 64 - 1)] >> (ending & 63) & 1;
}

/* Let a reply arrive at the device of its check: elsewhere rp_filter would refuse the server's address. */
static __always_inline int deliver(struct __sk_buff *skb, struct check *check)
{
	if (check->device == skb->ifindex)
		return TC_ACT_UNSPEC;
	bpf_skb_vlan_pop(skb);
	bpf_skb_store_bytes(skb, 0, check->mac, sizeof(check->mac), 0);
	return bpf_redirect(check->device, BPF_F_INGRESS);
}

SEC("tc")
int from_server(struct __sk_buff *skb)
{
	struct packet packet;

	if (!may_concern(skb) || !parse_ip(skb, ETHERNET, &packet))
		return TC_ACT_UNSPEC;
	if (packet.passed_on && !is_icmp(&packet) && bpf_map_lookup_elem(&virtual_addresses, &packet.target))
		return TC_ACT_SHOT;
	bool known = bpf_map_lookup_elem(&virtual_addresses, &packet.source);
	if ((!known && !is_icmp(&packet)) || !parse_ports(skb, &packet))
		return TC_ACT_UNSPEC;
	if (is_icmp(&packet) && is_error(&packet)) {
		translate_error(skb, &packet);
	} else if (known) {
		struct reply reply = {packet.source, packet.target, packet.target_port,
				      packet.source_port, .protocol = packet.protocol};
		struct check *check = check_of(skb, &reply, tcp_flags(skb, &packet));
		if (check) {
			replace(skb, &packet, true, &packet.source, &check->server);
			return deliver(skb, check);
		}
	}
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "GPL";

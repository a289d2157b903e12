/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later */
/* TCP packets between a director and its real servers: read them, find their clients, hide options. */
#ifndef LVSKEEPER_CONNECTIONS_H
#define LVSKEEPER_CONNECTIONS_H

#include "address.h"
#include "conntrack.h"
#include "passes.h"
#include "tcp.h"

#define ETHERNET 14
#define ETHERTYPE_IP 0x0800
#define ETHERTYPE_IPV6 0x86dd
#define IP_HEADER 20
#define IPV6_HEADER 40
#define IP_FRAGMENT 0x3fff
#define PROTOCOL_ICMP 1
#define PROTOCOL_TCP 6
#define PROTOCOL_ICMPV6 58
#define ICMP_HEADER 8
#define UNREACHABLE 3
#define TCP_CHECKSUM 16
#define FIN 0x01
#define SYN 0x02
#define RST 0x04
#define PSH 0x08
#define ACK 0x10
#define KIND_UNUSED 255
#define INDEX_MASK 63

struct endpoint {
	struct address address;
	__be16 port;
	__u16 unused;
};

/* A connection as the real server sees it: `local` has a LIP, or with NAT the client. */
struct flow {
	struct endpoint local, server;
};

struct tcp_header {
	__be16 source, target;
	__be32 sequence, acknowledged;
	__u8 offset, flags;
	__be16 window, checksum, urgent;
};

struct packet {
	struct flow flow;
	struct tcp_header header;
	__u32 tcp;     /* offset of the TCP header */
	__u32 options; /* length of its options */
	bool ipv6;
	bool answered; /* `find` has seen that the server has sent something before */
};

/* Read the IP header at `at` of a TCP packet; return false for all others. */
static __always_inline bool parse_ip(struct __sk_buff *skb, __u32 at, bool to_server,
				     struct packet *packet)
{
	struct endpoint *source = to_server ? &packet->flow.local : &packet->flow.server;
	struct endpoint *target = to_server ? &packet->flow.server : &packet->flow.local;
	union {
		__u8 bytes[IPV6_HEADER];
		__be16 halves[IPV6_HEADER / 2];
		__be32 words[IPV6_HEADER / 4];
	} header;

	if (skb->protocol == bpf_htons(ETHERTYPE_IP)) {
		if (bpf_skb_load_bytes(skb, at, &header, IP_HEADER))
			return false;
		if (header.bytes[9] != PROTOCOL_TCP || header.halves[3] & bpf_htons(IP_FRAGMENT))
			return false;
		source->address = mapped(header.words[3]);
		target->address = mapped(header.words[4]);
		packet->tcp = at + (header.bytes[0] & 15) * 4;
	} else if (skb->protocol == bpf_htons(ETHERTYPE_IPV6)) {
		if (bpf_skb_load_bytes(skb, at, &header, IPV6_HEADER))
			return false;
		if (header.bytes[6] != PROTOCOL_TCP)
			return false;
		__builtin_memcpy(&source->address, header.bytes + 8, 16);
		__builtin_memcpy(&target->address, header.bytes + 24, 16);
		packet->tcp = at + IPV6_HEADER;
		packet->ipv6 = true;
	} else {
		return false;
	}
	return true;
}

/* Read the TCP header, after parse_ip. */
static __always_inline bool parse_tcp(struct __sk_buff *skb, bool to_server, struct packet *packet)
{
	struct endpoint *source = to_server ? &packet->flow.local : &packet->flow.server;
	struct endpoint *target = to_server ? &packet->flow.server : &packet->flow.local;

	if (bpf_skb_load_bytes(skb, packet->tcp, &packet->header, TCP_HEADER))
		return false;
	source->port = packet->header.source;
	target->port = packet->header.target;
	packet->options = (packet->header.offset >> 4) * 4 - TCP_HEADER;
	return packet->options <= TCP_OPTIONS;
}

/* Find the client and the virtual server of a connection in conntrack. */
static __always_inline bool find(struct __sk_buff *skb, struct packet *packet,
				 struct endpoint *client, struct endpoint *service)
{
	struct bpf_ct_opts options = {.netns_id = BPF_F_CURRENT_NETNS, .l4proto = PROTOCOL_TCP};
	struct flow *flow = &packet->flow;
	struct bpf_sock_tuple tuple = {};
	struct nf_conn *entry;

	if (packet->ipv6) {
		__builtin_memcpy(tuple.ipv6.saddr, &flow->server.address, 16);
		__builtin_memcpy(tuple.ipv6.daddr, &flow->local.address, 16);
		tuple.ipv6.sport = flow->server.port;
		tuple.ipv6.dport = flow->local.port;
		entry = bpf_skb_ct_lookup(skb, &tuple, sizeof(tuple.ipv6), &options, sizeof(options));
	} else {
		tuple.ipv4.saddr = flow->server.address.word[3];
		tuple.ipv4.daddr = flow->local.address.word[3];
		tuple.ipv4.sport = flow->server.port;
		tuple.ipv4.dport = flow->local.port;
		entry = bpf_skb_ct_lookup(skb, &tuple, sizeof(tuple.ipv4), &options, sizeof(options));
	}
	if (!entry)
		return false;
	struct nf_conntrack_tuple *original = &entry->tuplehash[0].tuple;
	if (packet->ipv6) {
		for (int word = 0; word < 4; word++) {
			client->address.word[word] = original->src.u3.ip6[word];
			service->address.word[word] = original->dst.u3.ip6[word];
		}
	} else {
		client->address = mapped(original->src.u3.ip);
		service->address = mapped(original->dst.u3.ip);
	}
	client->port = original->src.u.all;
	service->port = original->dst.u.all;
	packet->answered = entry->status & SEEN_REPLY;
	bpf_ct_release(entry);
	return true;
}

/* Stamp a repeated SYN-ACK: a flood may have pushed its connection out of the maps, which is no fault. */
static __noinline int note_repetition(struct __sk_buff *skb, struct packet *packet)
{
	struct endpoint client = {}, service = {};

	return find(skb, packet, &client, &service) && packet->answered ? note(skb, IS_REPEATED) :
									  TC_ACT_UNSPEC;
}

/*
 * Return the length of the options if there are any, else 0. Linux 6.1 learns the range of a value only
 * from comparisons of the value itself, and clang would compare `length - 4`.
 */
#define CHECKED_LENGTH(packet)                          \
	({                                              \
		__u32 length = (packet)->options;       \
		if (length < 4)                         \
			return 0;                       \
		asm volatile("" : "+r"(length));        \
		if (length > TCP_OPTIONS)               \
			return 0;                       \
		length;                                 \
	})

/* Load the options; what follows them in `options` stays as it is. */
static __always_inline bool load_options(struct __sk_buff *skb, struct packet *packet, void *options)
{
	__u32 length = CHECKED_LENGTH(packet);

	return !bpf_skb_load_bytes(skb, packet->tcp + TCP_HEADER, options, length);
}

/* Write options of the same length; both arrays have TCP_OPTIONS bytes, the same behind the options. */
static __always_inline int store_options(struct __sk_buff *skb, struct packet *packet, void *before,
					  void *after)
{
	__s64 difference = bpf_csum_diff(before, TCP_OPTIONS, after, TCP_OPTIONS, 0);
	__u32 length = CHECKED_LENGTH(packet);

	bpf_skb_store_bytes(skb, packet->tcp + TCP_HEADER, after, length, 0);
	return bpf_l4_csum_replace(skb, packet->tcp + TCP_CHECKSUM, 0, difference, 0);
}

struct scan {
	__u8 before[INDEX_MASK + 5], after[INDEX_MASK + 5];
	__u32 at, found, one, other;
};

/* Read one option; return 1 at the end. */
static long hide_option(__u32 step, struct scan *scan)
{
	__u32 at = scan->at & INDEX_MASK;
	__u8 kind = scan->before[at], size = scan->before[at + 1];

	if (kind == OPTION_NOP) {
		scan->at = at + 1;
		return 0;
	}
	if (kind == OPTION_END || size < 2)
		return 1;
	if (kind == scan->one || kind == scan->other) {
		scan->after[at] = KIND_UNUSED;
		scan->found = 1;
	}
	scan->at = at + size;
	return 0;
}

/*
 * Give an unused kind to the options of two kinds; return whether there were any. bpf_loop spares the
 * verifier of Linux 6.1 all sequences of options.
 */
static __always_inline bool hide_options(struct __sk_buff *skb, struct packet *packet, __u32 one,
					 __u32 other)
{
	struct scan scan = {.one = one, .other = other};

	if (!load_options(skb, packet, scan.before))
		return false;
	__builtin_memcpy(scan.after, scan.before, sizeof(scan.after));
	bpf_loop(TCP_OPTIONS, hide_option, &scan, 0);
	if (scan.found)
		store_options(skb, packet, scan.before, scan.after);
	return scan.found;
}

#endif

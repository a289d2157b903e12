// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * Reports where the packets of one client are in one network namespace: received or sent by a device,
 * or dropped, with function and reason.
 *
 * A packet belongs to the client if it has the client's address. Behind FULLNAT and SYN cookies it has
 * not: there conntrack's entry or the identity of the sk_buff shows it, and replies, which arrive before
 * conntrack sees them, have the addresses and ports of a packet that was sent to the server.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_core_read.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "toa.h"

#define ETHERTYPE_IP 0x0800
#define ETHERTYPE_IPV6 0x86dd
#define ETHERTYPE_VLAN 0x8100
#define VLAN_HEADER 4
#define IPV6_HEADER 40
#define ICMP_HEADER 8
#define GRE_HEADER 4
#define GRE_CHECKSUM 0x80
#define UDP_HEADER 8
#define GUE_HEADER 4
#define GUE_OPTIONS 0x1f /* in the first byte; the rest is 0 for data */
#define PROTOCOL_ICMP 1
#define PROTOCOL_IPIP 4
#define PROTOCOL_TCP 6
#define PROTOCOL_UDP 17
#define PROTOCOL_IPV6 41
#define PROTOCOL_GRE 47
#define PROTOCOL_ICMPV6 58
#define FIRST_PACKETS 60 /* of each direction of a connection, and of each kind of event */

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)
struct ns_common {
	unsigned int inum;
};
struct net {
	struct ns_common ns;
};
typedef struct {
	struct net *net;
} possible_net_t;
struct net_device {
	char name[16];
	possible_net_t nd_net;
};
struct sk_buff {
	struct net_device *dev;
	unsigned char *head, *data;
	__u16 network_header;
	__be16 protocol;
	unsigned long _nfct;
};
union nf_inet_addr {
	__be32 all[4];
};
union nf_conntrack_man_proto {
	__be16 all;
};
struct nf_conntrack_man {
	union nf_inet_addr u3;
	union nf_conntrack_man_proto u;
	__u16 l3num;
};
struct nf_conntrack_tuple {
	struct nf_conntrack_man src;
};
struct nf_conntrack_tuple_hash {
	struct nf_conntrack_tuple tuple;
};
struct nf_conn {
	struct nf_conntrack_tuple_hash tuplehash[2];
};
#pragma clang attribute pop

/* The order is that of Place in trace/steps.py. */
enum kind { RECEIVED, SENT, DROPPED };

struct tuple {
	struct address source, target;
	__be16 source_port, target_port;
	__u16 protocol;
	__u16 kind; /* only in `seen` */
};

/* kernel/bpf/packet_trace.py reads it. */
struct event {
	__u64 time, skb, location;
	struct tuple tuple;
	struct address via; /* the target of the tunnel, or the host that sent the ICMP error */
	__u32 kind, reason, length; /* of the IP packet */
	__u32 payload;
	__be16 client_port; /* if conntrack knows the client */
	__u8 flags;
	__u8 error; /* whether the tuple is that of a packet in an ICMP error */
	__u8 icmp_type, icmp_code, unused[2];
	char device[16];
};

const volatile struct address client;
const volatile __u32 namespace_inode;

struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 19);
} events SEC(".maps");

/* Packets of the client that are on their way through this machine. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, __u64);
	__type(value, __u8);
} moving SEC(".maps");

/* What servers' replies look like. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, struct tuple);
	__type(value, __u8);
} replies SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct tuple);
	__type(value, __u32);
} seen SEC(".maps");

static __always_inline bool same(struct address *one, const volatile struct address *other)
{
	return one->word[3] == other->word[3] && one->word[2] == other->word[2] &&
	       one->word[1] == other->word[1] && one->word[0] == other->word[0];
}

/* Read the IP header at `ip`; return where the next header is, or NULL. */
static __always_inline unsigned char *parse(unsigned char *ip, struct tuple *tuple, __u32 *length)
{
	__u8 first = 0, protocol = 0;
	__be16 total = 0;
	__be32 words[2] = {};

	bpf_probe_read_kernel(&first, 1, ip);
	if (first >> 4 == 4) {
		bpf_probe_read_kernel(&total, sizeof(total), ip + 2);
		*length = bpf_ntohs(total);
		bpf_probe_read_kernel(&protocol, 1, ip + 9);
		bpf_probe_read_kernel(words, sizeof(words), ip + 12);
		tuple->source = mapped(words[0]);
		tuple->target = mapped(words[1]);
		ip += (first & 15) * 4;
	} else if (first >> 4 == 6) {
		bpf_probe_read_kernel(&total, sizeof(total), ip + 4);
		*length = bpf_ntohs(total) + IPV6_HEADER;
		bpf_probe_read_kernel(&protocol, 1, ip + 6);
		bpf_probe_read_kernel(&tuple->source, sizeof(struct address), ip + 8);
		bpf_probe_read_kernel(&tuple->target, sizeof(struct address), ip + 24);
		ip += IPV6_HEADER;
	} else {
		return NULL;
	}
	tuple->protocol = protocol;
	tuple->source_port = tuple->target_port = 0;
	if (protocol == PROTOCOL_TCP || protocol == PROTOCOL_UDP)
		bpf_probe_read_kernel(&tuple->source_port, 4, ip);
	return ip;
}

/* Return the packet in a tunnel with GUE, or NULL; `udp` is the outer header. */
static __always_inline unsigned char *inside_gue(unsigned char *udp)
{
	__u8 gue[2] = {};

	bpf_probe_read_kernel(gue, sizeof(gue), udp + UDP_HEADER);
	if (gue[0] & ~GUE_OPTIONS || (gue[1] != PROTOCOL_IPIP && gue[1] != PROTOCOL_IPV6))
		return NULL;
	return udp + UDP_HEADER + GUE_HEADER + (gue[0] & GUE_OPTIONS) * 4;
}

/* Return the client's port if conntrack's entry of the packet belongs to the client. */
static __always_inline __be16 tracked_port(struct sk_buff *skb)
{
	if (!bpf_core_type_exists(struct nf_conn))
		return 0;
	struct nf_conn *entry = (struct nf_conn *)(BPF_CORE_READ(skb, _nfct) & ~7UL);
	struct address source = {};

	if (!entry)
		return 0;
	bpf_core_read(&source, sizeof(source), &entry->tuplehash[0].tuple.src.u3.all);
	if (BPF_CORE_READ(entry, tuplehash[0].tuple.src.l3num) == 2)
		source = mapped(source.word[0]);
	return same(&source, &client) ? BPF_CORE_READ(entry, tuplehash[0].tuple.src.u.all) : 0;
}

static __always_inline struct tuple reversed(struct tuple *tuple)
{
	struct tuple back = {tuple->target, tuple->source, tuple->target_port, tuple->source_port,
			     tuple->protocol};
	return back;
}

/* Return whether this connection has had its share of events of this kind. */
static __always_inline bool enough(struct tuple *tuple, enum kind kind)
{
	struct tuple key = *tuple;
	__u32 one = 1;

	key.kind = kind;
	__u32 *count = bpf_map_lookup_elem(&seen, &key);
	if (!count) {
		bpf_map_update_elem(&seen, &key, &one, BPF_ANY);
		return false;
	}
	return ++*count > FIRST_PACKETS;
}

static __always_inline int report(struct sk_buff *skb, enum kind kind, __u64 location, __u32 reason)
{
	__be16 protocol = BPF_CORE_READ(skb, protocol);
	unsigned char *ip;

	/* The header's offset is not set yet when a device has received the packet. */
	if (kind == RECEIVED)
		ip = BPF_CORE_READ(skb, data);
	else
		ip = BPF_CORE_READ(skb, head) + BPF_CORE_READ(skb, network_header);
	if (kind == RECEIVED && protocol == bpf_htons(ETHERTYPE_VLAN)) {
		bpf_probe_read_kernel(&protocol, sizeof(protocol), ip + 2);
		ip += VLAN_HEADER;
	}
	if (protocol != bpf_htons(ETHERTYPE_IP) && protocol != bpf_htons(ETHERTYPE_IPV6))
		return 0;

	struct tuple tuple = {};
	struct address via = {};
	__u8 icmp[2] = {}, flags = 0, error = 0;
	__u32 length = 0, payload = 0;
	unsigned char *next = parse(ip, &tuple, &length);

	if (!next)
		return 0;
	if (tuple.protocol == PROTOCOL_IPIP || tuple.protocol == PROTOCOL_IPV6 ||
	    tuple.protocol == PROTOCOL_GRE) {
		via = tuple.target;
		if (tuple.protocol == PROTOCOL_GRE) {
			bpf_probe_read_kernel(&flags, 1, next);
			next += flags & GRE_CHECKSUM ? 2 * GRE_HEADER : GRE_HEADER;
			flags = 0;
		}
		ip = next;
		next = parse(ip, &tuple, &length);
		if (!next)
			return 0;
	}
	if (tuple.protocol == PROTOCOL_UDP && kind == SENT && !same(&tuple.target, &client)) {
		unsigned char *inner_ip = inside_gue(next), *inner_next;
		struct tuple inner = {};
		__u32 inner_length = 0;

		inner_next = inner_ip ? parse(inner_ip, &inner, &inner_length) : NULL;
		if (inner_next && same(&inner.source, &client)) {
			via = tuple.target;
			tuple = inner;
			ip = inner_ip;
			next = inner_next;
			length = inner_length;
		}
	}
	if (tuple.protocol == PROTOCOL_ICMP || tuple.protocol == PROTOCOL_ICMPV6) {
		bpf_probe_read_kernel(icmp, sizeof(icmp), next);
		error = tuple.protocol == PROTOCOL_ICMP ? icmp[0] == 3 || icmp[0] == 11 || icmp[0] == 12
							: icmp[0] && icmp[0] < 5;
		if (error) {
			via = tuple.source;
			ip = next + ICMP_HEADER;
			next = parse(ip, &tuple, &length);
			if (!next)
				return 0;
		}
	}
	payload = length - (next - ip);
	if (tuple.protocol == PROTOCOL_TCP && !error) {
		bpf_probe_read_kernel(&flags, 1, next + 12);
		payload -= (flags >> 4) * 4;
		bpf_probe_read_kernel(&flags, 1, next + 13);
	}

	__u64 id = (__u64)skb;
	__u8 one = 1;
	bool direct = same(&tuple.source, &client) || same(&tuple.target, &client);
	__be16 port = direct ? 0 : tracked_port(skb);
	bool known = direct || port || bpf_map_lookup_elem(&moving, &id);
	struct tuple back = reversed(&tuple);

	if (!known && !bpf_map_lookup_elem(&replies, error ? &back : &tuple))
		return 0;
	/* A dropped packet may have no device any more: then it must have been seen before. */
	struct net_device *device = BPF_CORE_READ(skb, dev);
	__u32 inode = BPF_CORE_READ(device, nd_net.net, ns.inum);

	if (inode != namespace_inode &&
	    (inode || kind != DROPPED || !bpf_map_lookup_elem(&moving, &id)))
		return 0;
	if (kind == RECEIVED)
		bpf_map_update_elem(&moving, &id, &one, BPF_ANY);
	else
		bpf_map_delete_elem(&moving, &id);
	if (kind == SENT && !direct && known && !error)
		bpf_map_update_elem(&replies, &back, &one, BPF_ANY);
	if (enough(&tuple, kind))
		return 0;

	struct event *event = bpf_ringbuf_reserve(&events, sizeof(*event), 0);
	if (!event)
		return 0;
	__builtin_memset(event, 0, sizeof(*event));
	event->time = bpf_ktime_get_ns();
	event->skb = id;
	event->location = location;
	event->tuple = tuple;
	event->via = via;
	event->kind = kind;
	event->reason = reason;
	event->length = length;
	event->payload = payload;
	event->client_port = port;
	event->flags = flags;
	event->error = error;
	event->icmp_type = icmp[0];
	event->icmp_code = icmp[1];
	BPF_CORE_READ_STR_INTO(&event->device, device, name);
	bpf_ringbuf_submit(event, 0);
	return 0;
}

SEC("raw_tp/netif_receive_skb")
int received(struct bpf_raw_tracepoint_args *context)
{
	return report((struct sk_buff *)context->args[0], RECEIVED, 0, 0);
}

SEC("raw_tp/net_dev_queue")
int sent(struct bpf_raw_tracepoint_args *context)
{
	return report((struct sk_buff *)context->args[0], SENT, 0, 0);
}

/* Linux 5.17 has added the reason. */
SEC("raw_tp/kfree_skb")
int dropped(struct bpf_raw_tracepoint_args *context)
{
	return report((struct sk_buff *)context->args[0], DROPPED, context->args[1], context->args[2]);
}

char LICENSE[] SEC("license") = "GPL";

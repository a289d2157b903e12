// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * `fast_path`: packets of established connections skip conntrack, nftables and IPVS.
 *
 * `learn`, at egress, notes how the kernel has sent a packet. `forward`, at ingress, does the same with
 * the next packets of that direction. It decides nothing itself: a packet that the kernel drops never
 * becomes a flow, and all unusual packets take the kernel's path.
 *
 * A flow is valid for LIFE. Then packets take the kernel's path until `learn` has seen one again. So the
 * kernel's timers and states stay right, and packets keep their order.
 */
#include <stdbool.h>
#include <stddef.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "address.h"
#include "conntrack.h"

/* Nanoseconds. IPVS updates its counters as often, so each update shows both directions. */
#define LIFE 2000000000ull
#define SAMPLE 8 /* To examine each packet without a flow would slow down short connections. */
#define FTP_PORTS 8 /* IP_VS_APP_MAX_PORTS */

#define TCP 6
#define UDP 17
#define FRAGMENT 0x3fff
#define AF_INET 2
#define AF_INET6 10
#define HEADERS (ETH_HLEN + sizeof(struct ipv6hdr) + sizeof(struct tcphdr))

/* enum ip_conntrack_status, enum tcp_conntrack */
#define ASSURED (1 << 2)
#define SEQ_ADJUST (1 << 6)
#define DYING (1 << 9)
#define HELPER (1 << 13)
#define ESTABLISHED 3

/* In skb->tc_index, which outlasts the kernel's path: `learn` shall examine this packet. */
#define CHOSEN 0xc000

struct tuple {
	struct address source, target;
	__be16 source_port, target_port;
	__u32 protocol;
} __attribute__((aligned(8)));

/* One direction of a connection. */
struct flow {
	struct tuple in, out;
	__u64 learnt;
	__u32 from, to; /* the devices where its packets arrive and leave */
	__u32 mtu, mark, priority;
	__u32 address_sum, port_sum; /* what the translation adds to checksums */
	__u32 place;                 /* in `traffic` */
	__u8 macs[2 * ETH_ALEN];
	__u8 reply; /* its packets come from the real server */
	__u8 used;  /* it has forwarded a packet */
};

/* When it is full, the flows that were unused for longest make room. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 262144);
	__type(key, struct tuple);
	__type(value, struct flow);
} flows SEC(".maps");

/* A virtual service: address, port (0: all ports) and protocol, or a firewall mark. */
struct service {
	struct address address;
	__be16 port;
	__u8 protocol, ipv6;
	__u32 mark;
};

/* All virtual services, because one without the keyword may hide one with it. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 131072);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct service);
	__type(value, __u32);
} services SEC(".maps");

struct server {
	struct service service;
	struct address address;
	__be16 port; /* 0: that of the client's packet */
	__u16 unused;
};

/* The real servers of the services with the keyword, with their places in `traffic`. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct server);
	__type(value, __u32);
} servers SEC(".maps");

/* What IPVS has not counted: to the real server, and from it. */
struct counts {
	__u64 packets[2], bytes[2];
};

/* The daemon adds the elements: an array would take 2 MB for each possible CPU. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct counts);
} traffic SEC(".maps");

struct permit {
	__u64 since; /* of the last change: older flows are invalid */
	__u64 until; /* the daemon extends it; without the daemon all packets take the kernel's path */
	__be16 ftp_ports[FTP_PORTS]; /* where IPVS rewrites the data */
};

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct permit);
} permits SEC(".maps");

/* The order is that of COUNTERS in kernel/bpf/fast_path.py. */
enum counter { FORWARDED, LEARNT, TOO_LONG, UNSUITABLE, OTHER_ROUTE, COUNTERS };
#include "counters.h"

struct packet {
	struct tuple tuple;
	__u32 headers, length; /* both from the IP header on; without padding */
	__u8 dscp, hops;
	bool ipv6;
	bool ends; /* it opens or closes a connection */
};

static __always_inline struct permit *permit(void)
{
	__u32 key = 0;

	return bpf_map_lookup_elem(&permits, &key);
}

/* Read a packet; return false if only the kernel can forward it. */
static __always_inline bool parse(struct __sk_buff *skb, struct packet *packet)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct ethhdr *ethernet = data;
	struct tuple *tuple = &packet->tuple;
	struct udphdr *ports;

	if (skb->vlan_present || (void *)(ethernet + 1) > end)
		return false;
	if (ethernet->h_proto == bpf_htons(ETH_P_IP)) {
		struct iphdr *ip = (void *)(ethernet + 1);
		ports = (void *)(ip + 1);
		if ((void *)(ports + 1) > end || ip->version != 4 || ip->ihl != 5 ||
		    ip->frag_off & bpf_htons(FRAGMENT))
			return false;
		tuple->source = mapped(ip->saddr);
		tuple->target = mapped(ip->daddr);
		tuple->protocol = ip->protocol;
		packet->headers = sizeof(*ip);
		packet->length = bpf_ntohs(ip->tot_len);
		packet->dscp = ip->tos >> 2;
		packet->hops = ip->ttl;
	} else if (ethernet->h_proto == bpf_htons(ETH_P_IPV6)) {
		struct ipv6hdr *ip = (void *)(ethernet + 1);
		ports = (void *)(ip + 1);
		if ((void *)(ports + 1) > end || ip->version != 6)
			return false;
		__builtin_memcpy(&tuple->source, &ip->saddr, sizeof(ip->saddr));
		__builtin_memcpy(&tuple->target, &ip->daddr, sizeof(ip->daddr));
		/* It would look like an IPv4 packet in `flows`. */
		if (!(tuple->target.word[0] | tuple->target.word[1]))
			return false;
		tuple->protocol = ip->nexthdr;
		packet->headers = sizeof(*ip);
		packet->length = sizeof(*ip) + bpf_ntohs(ip->payload_len);
		packet->dscp = ip->priority << 2 | ip->flow_lbl[0] >> 6;
		packet->hops = ip->hop_limit;
		packet->ipv6 = true;
	} else {
		return false;
	}
	tuple->source_port = ports->source;
	tuple->target_port = ports->dest;
	if (tuple->protocol == TCP) {
		struct tcphdr *tcp = (void *)ports;
		if ((void *)(tcp + 1) > end || tcp->doff < 5)
			return false;
		packet->headers += tcp->doff * 4;
		packet->ends = tcp->syn || tcp->fin || tcp->rst;
		if (!packet->ends && (!tcp->ack || tcp->urg))
			return false;
	} else if (tuple->protocol == UDP) {
		packet->headers += sizeof(*ports);
	} else {
		return false;
	}
	return packet->headers <= packet->length && ETH_HLEN + packet->length <= skb->len;
}

static __always_inline struct tuple reversed(struct tuple *tuple)
{
	return (struct tuple){tuple->target, tuple->source, tuple->target_port, tuple->source_port,
			      tuple->protocol};
}

static __always_inline bool is_same(struct tuple *one, struct tuple *other)
{
	__u64 difference = 0;

	for (int word = 0; word < sizeof(*one) / sizeof(__u64); word++)
		difference |= ((__u64 *)one)[word] ^ ((__u64 *)other)[word];
	return !difference;
}

/* With these fields `learn` notices rules that change them, which `forward` could not repeat. */
static __always_inline __u32 chosen(__u8 dscp, __u8 hops)
{
	return CHOSEN | dscp << 8 | hops;
}

/* Not inlined, because clang would then address the field in a way that the verifier refuses. */
static __noinline int choose(struct __sk_buff *skb, __u32 index)
{
	if (!skb->tc_index)
		skb->tc_index = index;
	return TC_ACT_UNSPEC;
}

static __always_inline int translate(struct __sk_buff *skb, struct packet *packet, struct flow *flow)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	__u32 checksum = ETH_HLEN, flags = 0;
	__be16 *ports;

	if (packet->ipv6) {
		struct ipv6hdr *ip = data + ETH_HLEN;
		ports = (void *)(ip + 1);
		if ((void *)(ports + 2) > end)
			return TC_ACT_UNSPEC;
		__builtin_memcpy(&ip->saddr, &flow->out.source, sizeof(ip->saddr));
		__builtin_memcpy(&ip->daddr, &flow->out.target, sizeof(ip->daddr));
		ip->hop_limit--;
		checksum += sizeof(*ip);
	} else {
		struct iphdr *ip = data + ETH_HLEN;
		ports = (void *)(ip + 1);
		if ((void *)(ports + 2) > end)
			return TC_ACT_UNSPEC;
		ip->saddr = flow->out.source.word[3];
		ip->daddr = flow->out.target.word[3];
		ip->ttl--;
		/* RFC 1624; the last term is the TTL's. */
		__u32 sum = (__u16)~ip->check + (flow->address_sum & 0xffff) +
			    (flow->address_sum >> 16) + (__u16)~bpf_htons(0x0100);
		sum = (sum & 0xffff) + (sum >> 16);
		ip->check = ~((sum & 0xffff) + (sum >> 16));
		checksum += sizeof(*ip);
	}
	__builtin_memcpy(data, flow->macs, sizeof(flow->macs));
	ports[0] = flow->out.source_port;
	ports[1] = flow->out.target_port;
	if (packet->tuple.protocol == UDP) {
		checksum += offsetof(struct udphdr, check);
		flags = BPF_F_MARK_MANGLED_0;
	} else {
		checksum += offsetof(struct tcphdr, check);
	}
	bpf_l4_csum_replace(skb, checksum, 0, flow->address_sum, BPF_F_PSEUDO_HDR | flags);
	/* That helper damages the sum of cards that deliver a complete one; BPF_F_IPV6 is too new. */
	if (packet->ipv6)
		bpf_csum_update(skb, flow->address_sum);
	bpf_l4_csum_replace(skb, checksum, 0, flow->port_sum, flags);
	skb->tc_index = 0; /* a lower device may have chosen it, and the flow would renew itself */
	skb->mark = flow->mark;
	skb->priority = flow->priority;
	return bpf_redirect(flow->to, 0);
}

SEC("tc")
int forward(struct __sk_buff *skb)
{
	__u32 needed = skb->len < HEADERS ? skb->len : HEADERS;
	struct packet packet = {};

	/* A switch may flood the master's frames to the backup. */
	if (skb->pkt_type != PACKET_HOST)
		return TC_ACT_UNSPEC;
	if ((void *)(long)skb->data + HEADERS > (void *)(long)skb->data_end)
		bpf_skb_pull_data(skb, needed);
	if (!parse(skb, &packet))
		return TC_ACT_UNSPEC;
	struct flow *found = bpf_map_lookup_elem(&flows, &packet.tuple);
	if (packet.ends) {
		/* conntrack and IPVS must see all the rest, in both directions. */
		if (found) {
			struct tuple back = reversed(&found->out);
			bpf_map_delete_elem(&flows, &back);
			bpf_map_delete_elem(&flows, &packet.tuple);
		}
		return TC_ACT_UNSPEC;
	}
	if (packet.hops < 2 || (!found && bpf_get_prandom_u32() % SAMPLE))
		return TC_ACT_UNSPEC;
	struct permit *now_valid = permit();
	__u64 now = bpf_ktime_get_coarse_ns();
	if (!now_valid || now < now_valid->since || now > now_valid->until)
		return TC_ACT_UNSPEC;
	if (!found || found->learnt < now_valid->since || now > found->learnt + LIFE ||
	    found->from != skb->ifindex) {
		/* A flow that was of use is learnt again at once. */
		if (found && found->used)
			found->used = 0;
		else if (found && bpf_get_prandom_u32() % SAMPLE)
			return TC_ACT_UNSPEC;
		return choose(skb, chosen(packet.dscp, packet.hops));
	}
	/* Another CPU may give the element to another flow at any time, and writes `in` first. */
	struct flow flow = *found;
	asm volatile("" ::: "memory");
	if (!is_same(&found->in, &packet.tuple))
		return TC_ACT_UNSPEC;
	if ((skb->gso_size ? skb->gso_size + packet.headers : packet.length) > flow.mtu) {
		count(TOO_LONG);
		return TC_ACT_UNSPEC;
	}
	if (!flow.used)
		found->used = 1;
	struct counts *counts = bpf_map_lookup_elem(&traffic, &flow.place);
	if (counts) {
		counts->packets[flow.reply & 1]++;
		counts->bytes[flow.reply & 1] += packet.length;
	}
	count(FORWARDED);
	return translate(skb, &packet, &flow);
}

static __always_inline struct address address_of(union nf_inet_addr *from, bool ipv6)
{
	if (!ipv6)
		return mapped(from->ip);
	return (struct address){{from->ip6[0], from->ip6[1], from->ip6[2], from->ip6[3]}};
}

static __always_inline void read_tuple(struct tuple *to, struct nf_conntrack_tuple *from, bool ipv6)
{
	to->source = address_of(&from->src.u3, ipv6);
	to->target = address_of(&from->dst.u3, ipv6);
	to->source_port = from->src.u.all;
	to->target_port = from->dst.u.all;
}

enum state { UNKNOWN, REWRITTEN, PLAIN };

/* Ask conntrack with which tuple the packet has arrived, and in which direction. */
static __always_inline enum state ask_conntrack(struct __sk_buff *skb, bool ipv6, struct flow *flow)
{
	struct bpf_ct_opts options = {.netns_id = BPF_F_CURRENT_NETNS, .l4proto = flow->out.protocol};
	struct bpf_sock_tuple back = {};
	struct nf_conn *entry;

	if (ipv6) {
		__builtin_memcpy(back.ipv6.saddr, &flow->out.target, sizeof(back.ipv6.saddr));
		__builtin_memcpy(back.ipv6.daddr, &flow->out.source, sizeof(back.ipv6.daddr));
		back.ipv6.sport = flow->out.target_port;
		back.ipv6.dport = flow->out.source_port;
		entry = bpf_skb_ct_lookup(skb, &back, sizeof(back.ipv6), &options, sizeof(options));
	} else {
		back.ipv4.saddr = flow->out.target.word[3];
		back.ipv4.daddr = flow->out.source.word[3];
		back.ipv4.sport = flow->out.target_port;
		back.ipv4.dport = flow->out.source_port;
		entry = bpf_skb_ct_lookup(skb, &back, sizeof(back.ipv4), &options, sizeof(options));
	}
	if (!entry)
		return UNKNOWN;
	flow->reply = !options.dir; /* the opposite direction has found the entry */
	if (flow->reply)
		read_tuple(&flow->in, &entry->tuplehash[1].tuple, ipv6);
	else
		read_tuple(&flow->in, &entry->tuplehash[0].tuple, ipv6);
	flow->in.protocol = flow->out.protocol;
	unsigned long status = entry->status;
	bool open = flow->out.protocol == UDP || entry->proto.tcp.state == ESTABLISHED;
	bpf_ct_release(entry);
	if (!open || (status & (SEEN_REPLY | ASSURED | DYING)) != (SEEN_REPLY | ASSURED))
		return UNKNOWN;
	return status & (SEQ_ADJUST | HELPER) ? REWRITTEN : PLAIN;
}

/* Return the place of the flow's real server, or nothing if it has no fast path. */
static __always_inline __u32 *place_of(struct __sk_buff *skb, bool ipv6, struct flow *flow)
{
	struct server key = {.service = {.ipv6 = ipv6, .mark = skb->mark}};

	if (flow->reply) {
		/* Only packets of the client have the mark of their service. */
		struct tuple back = reversed(&flow->out);
		struct flow *request = bpf_map_lookup_elem(&flows, &back);
		key.service.mark = request ? request->mark : 0;
	}
	key.address = flow->reply ? flow->in.source : flow->out.target;
	key.port = flow->reply ? flow->in.source_port : flow->out.target_port;
	/* The order of ip_vs_service_find. */
	if (!key.service.mark || !bpf_map_lookup_elem(&services, &key.service)) {
		key.service.mark = 0;
		key.service.protocol = flow->in.protocol;
		key.service.address = flow->reply ? flow->out.source : flow->in.target;
		key.service.port = flow->reply ? flow->out.source_port : flow->in.target_port;
		if (!bpf_map_lookup_elem(&services, &key.service))
			key.service.port = 0;
	}
	__u32 *place = bpf_map_lookup_elem(&servers, &key);
	key.port = 0;
	return place ? place : bpf_map_lookup_elem(&servers, &key);
}

static __always_inline bool is_ftp(struct flow *flow)
{
	__be16 port = flow->reply ? flow->out.source_port : flow->in.target_port;
	struct permit *known = permit();

	for (int at = 0; known && at < FTP_PORTS; at++)
		if (known->ftp_ports[at] == port)
			return flow->in.protocol == TCP;
	return false;
}

/* Find the route's MTU, which may be below the device's. Rules may have chosen another route. */
static __always_inline bool find_mtu(struct __sk_buff *skb, bool ipv6, struct flow *flow)
{
	struct bpf_fib_lookup route = {.family = ipv6 ? AF_INET6 : AF_INET, .tot_len = 1};

	route.l4_protocol = flow->out.protocol;
	route.sport = flow->out.source_port;
	route.dport = flow->out.target_port;
	route.ifindex = flow->from;
	if (ipv6) {
		__builtin_memcpy(route.ipv6_src, &flow->out.source, sizeof(route.ipv6_src));
		__builtin_memcpy(route.ipv6_dst, &flow->out.target, sizeof(route.ipv6_dst));
	} else {
		route.ipv4_src = flow->out.source.word[3];
		route.ipv4_dst = flow->out.target.word[3];
	}
	if (bpf_fib_lookup(skb, &route, sizeof(route), 0) || route.ifindex != flow->to)
		return false;
	flow->mtu = route.mtu_result;
	return true;
}

static __noinline int examine(struct __sk_buff *skb, __u32 arrived)
{
	struct packet packet = {};
	struct flow flow = {};

	if (!parse(skb, &packet) || packet.ends)
		return 0;
	bool ipv6 = packet.ipv6, untouched = arrived == chosen(packet.dscp, packet.hops + 1);
	flow.out = packet.tuple;
	enum state state = ask_conntrack(skb, ipv6, &flow);
	__u32 *place = state == UNKNOWN ? 0 : place_of(skb, ipv6, &flow);
	if (!place)
		return 0;
	if (state == REWRITTEN || !untouched || is_ftp(&flow)) {
		count(UNSUITABLE);
		return 0;
	}
	flow.place = *place;
	flow.from = skb->ingress_ifindex;
	flow.to = skb->ifindex;
	if (!find_mtu(skb, ipv6, &flow)) {
		count(OTHER_ROUTE);
		return 0;
	}
	flow.mark = skb->mark;
	flow.priority = skb->priority;
	flow.learnt = bpf_ktime_get_coarse_ns();
	flow.address_sum = bpf_csum_diff(flow.in.source.word, 2 * sizeof(struct address),
					 flow.out.source.word, 2 * sizeof(struct address), 0);
	flow.port_sum = bpf_csum_diff((__be32 *)&flow.in.source_port, 4,
				      (__be32 *)&flow.out.source_port, 4, 0);
	bpf_skb_load_bytes(skb, 0, flow.macs, sizeof(flow.macs));
	if (!bpf_map_update_elem(&flows, &flow.in, &flow, BPF_ANY))
		count(LEARNT);
	return 0;
}

SEC("tc")
int learn(struct __sk_buff *skb)
{
	__u32 arrived = skb->tc_index;

	if ((arrived & CHOSEN) == CHOSEN) {
		skb->tc_index = 0;
		examine(skb, arrived);
	}
	return TC_ACT_UNSPEC;
}

char LICENSE[] SEC("license") = "GPL";

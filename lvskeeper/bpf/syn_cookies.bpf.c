// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * Answers the SYNs of a flood in XDP, with the cookies of nftables' synproxy: the kernel's secret,
 * and the client's options in the timestamp. The client's ACK takes the usual way, where synproxy
 * checks it.
 *
 * Some SYNs of each service pass. So nftables still sees the flood, and decides when it has ended.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include "address.h"
#include "conntrack.h"

#define TCP 6
#define FRAGMENT 0x3fff
#define DONT_FRAGMENT 0x4000
#define HOPS 64
#define SYN_ACK 0x12
#define BARE 20 /* bytes of a TCP header without options */
#define LONGEST 60
#define ANSWER 40 /* bytes of the TCP header of a cookie */
#define INDEX 63 /* shows the verifier that an index is within a TCP header */
#define NOPS 0x01010101
#define NO_WSCALE 15
#define MOST_WSCALE 14
#define TICK_BITS 30 /* a tick has 2**30 ns, about a second, so that nftables sees short bursts too */
#define SERVICES 4096

enum option { END, NOP, MSS, WSCALE, SACK, TIMESTAMP = 8 };

struct service {
	struct address address;
	__be16 port; /* 0: all other ports */
	__u16 unused;
};

struct offer {
	__u16 mss; /* 0: pass all SYNs */
	__u8 wscale, timestamp, sack, unused[3];
	__u32 counter; /* index in `answered` */
	__u32 budget; /* SYNs that pass in each tick */
	__u32 tick, passed; /* written here; a lost update only lets one more pass */
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 65536);
	__type(key, struct service);
	__type(value, struct offer);
} services SEC(".maps");

struct mac {
	__u16 word[3];
};

/* By index of the device. XDP also gets frames for other hosts, such as the peer. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 256);
	__type(key, __u32);
	__type(value, struct mac);
} macs SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, SERVICES);
	__type(key, __u32);
	__type(value, __u64);
} answered SEC(".maps");

/* A copy of the client's TCP header, and what its options say. */
struct syn {
	__u8 header[INDEX + 17];
	__u32 length, at, wscale, sack, stamped;
	__be32 stamp;
};

/* Read one option; return 1 at the end. bpf_loop spares the verifier all sequences of options. */
static long read_option(__u32 step, struct syn *syn)
{
	__u32 at = syn->at & INDEX;
	__u8 kind = syn->header[at], size = syn->header[at + 1];

	if (kind == NOP && at < syn->length) {
		syn->at = at + 1;
		return 0;
	}
	if (kind == END || size < 2 || at + size > syn->length)
		return 1;
	if (kind == WSCALE && size == 3) {
		syn->wscale = syn->header[at + 2] > MOST_WSCALE ? MOST_WSCALE : syn->header[at + 2];
	} else if (kind == SACK && size == 2) {
		syn->sack = 1;
	} else if (kind == TIMESTAMP && size == 10) {
		syn->stamped = 1;
		__builtin_memcpy(&syn->stamp, syn->header + at + 2, 4);
	}
	syn->at = at + size;
	return 0;
}

static __always_inline bool read_syn(struct syn *syn, struct tcphdr *tcp, void *end)
{
	syn->length = tcp->doff * 4;
	__builtin_memcpy(syn->header, tcp, BARE);
	for (int at = BARE; at < LONGEST && at < syn->length; at += 4) {
		if ((void *)tcp + at + 4 > end)
			return false;
		__builtin_memcpy(syn->header + at, (void *)tcp + at, 4);
	}
	bpf_loop(LONGEST - BARE, read_option, syn, 0);
	return true;
}

static __always_inline bool is_for_this_host(struct xdp_md *ctx, struct mac *target)
{
	__u32 device = ctx->ingress_ifindex;
	struct mac *own = bpf_map_lookup_elem(&macs, &device);

	return own && own->word[0] == target->word[0] && own->word[1] == target->word[1] &&
	       own->word[2] == target->word[2];
}

static __always_inline struct offer *offer_of(struct service *service)
{
	struct offer *offer = bpf_map_lookup_elem(&services, service);

	if (!offer) {
		service->port = 0;
		offer = bpf_map_lookup_elem(&services, service);
	}
	return offer && offer->mss ? offer : NULL;
}

static __always_inline bool is_within_budget(struct offer *offer, __u64 now)
{
	__u32 tick = now >> TICK_BITS;

	if (offer->tick != tick) {
		offer->tick = tick;
		offer->passed = 0;
	}
	if (offer->passed >= offer->budget)
		return false;
	offer->passed++;
	return true;
}

/*
 * A SYN for a connection that conntrack still has must reach it. After a cookie, conntrack would take
 * the client's ACK for a part of the old connection, and the client would hang.
 */
static __always_inline bool is_known(struct xdp_md *ctx, void *ip, struct tcphdr *tcp, bool ipv6)
{
	struct bpf_ct_opts options = {.netns_id = BPF_F_CURRENT_NETNS, .l4proto = TCP};
	struct bpf_sock_tuple tuple = {};
	struct nf_conn *entry;

	if (ipv6) {
		__builtin_memcpy(tuple.ipv6.saddr, &((struct ipv6hdr *)ip)->saddr, 16);
		__builtin_memcpy(tuple.ipv6.daddr, &((struct ipv6hdr *)ip)->daddr, 16);
		tuple.ipv6.sport = tcp->source;
		tuple.ipv6.dport = tcp->dest;
		entry = bpf_xdp_ct_lookup(ctx, &tuple, sizeof(tuple.ipv6), &options, sizeof(options));
	} else {
		tuple.ipv4.saddr = ((struct iphdr *)ip)->saddr;
		tuple.ipv4.daddr = ((struct iphdr *)ip)->daddr;
		tuple.ipv4.sport = tcp->source;
		tuple.ipv4.dport = tcp->dest;
		entry = bpf_xdp_ct_lookup(ctx, &tuple, sizeof(tuple.ipv4), &options, sizeof(options));
	}
	if (!entry)
		return false;
	bpf_ct_release(entry);
	return true;
}

static __always_inline __u16 folded(__u32 sum)
{
	sum = (sum & 0xffff) + (sum >> 16);
	return (sum & 0xffff) + (sum >> 16);
}

/* Turn the IP header round; return the sum of TCP's pseudo header. */
static __always_inline __u32 turn_ip(void *header, bool ipv6)
{
	__u32 sum = folded(bpf_htonl(TCP << 16 | ANSWER));

	if (ipv6) {
		struct ipv6hdr *ip = header;
		struct in6_addr client = ip->saddr;

		ip->saddr = ip->daddr;
		ip->daddr = client;
		*(__be32 *)ip = bpf_htonl(6u << 28);
		ip->payload_len = bpf_htons(ANSWER);
		ip->hop_limit = HOPS;
		return bpf_csum_diff(0, 0, (__be32 *)&ip->saddr, 32, sum);
	}
	struct iphdr *ip = header;
	__be32 client = ip->saddr;

	ip->saddr = ip->daddr;
	ip->daddr = client;
	ip->tos = ip->id = ip->check = 0;
	ip->frag_off = bpf_htons(DONT_FRAGMENT);
	ip->ttl = HOPS;
	ip->tot_len = bpf_htons(sizeof(*ip) + ANSWER);
	ip->check = ~folded(bpf_csum_diff(0, 0, (__be32 *)ip, sizeof(*ip), 0));
	return bpf_csum_diff(0, 0, (__be32 *)&ip->saddr, 8, sum);
}

/* As synproxy_init_timestamp_cookie: without a timestamp there is no place for the others. */
static __always_inline void write_options(__be32 *options, struct syn *syn, struct offer *offer,
					  __u64 now)
{
	bool sack = syn->sack && offer->sack;

	options[0] = bpf_htonl(MSS << 24 | 4 << 16 | offer->mss);
	options[1] = options[2] = options[3] = options[4] = bpf_htonl(NOPS);
	if (!syn->stamped || !offer->timestamp)
		return;
	options[1] = bpf_htonl((sack ? SACK << 24 | 2 << 16 : NOP << 24 | NOP << 16) |
			       TIMESTAMP << 8 | 10);
	options[2] = bpf_htonl(((__u32)(now / 1000000) & ~63u) | syn->wscale | sack << 4);
	options[3] = syn->stamp;
	if (syn->wscale != NO_WSCALE)
		options[4] = bpf_htonl(NOP << 24 | WSCALE << 16 | 3 << 8 | offer->wscale);
}

static __always_inline int answer(struct xdp_md *ctx, bool ipv6)
{
	const __u32 start = ETH_HLEN + (ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr));
	void *data = (void *)(long)ctx->data, *end = (void *)(long)ctx->data_end;
	struct iphdr *ip4 = data + ETH_HLEN;
	struct ipv6hdr *ip6 = data + ETH_HLEN;
	struct tcphdr *tcp = data + start;
	struct service service = {};

	if ((void *)(tcp + 1) > end)
		return XDP_PASS;
	if (ipv6) {
		if (ip6->nexthdr != TCP)
			return XDP_PASS;
		__builtin_memcpy(&service.address, &ip6->daddr, sizeof(service.address));
	} else {
		if (ip4->ihl != 5 || ip4->protocol != TCP || ip4->frag_off & bpf_htons(FRAGMENT))
			return XDP_PASS;
		service.address = mapped(ip4->daddr);
	}
	if (!tcp->syn || tcp->ack || tcp->rst || tcp->fin || !is_for_this_host(ctx, data))
		return XDP_PASS;
	service.port = tcp->dest;
	struct offer *offer = offer_of(&service);
	__u64 now = bpf_ktime_get_coarse_ns();
	if (!offer || is_within_budget(offer, now) || is_known(ctx, ip4, tcp, ipv6))
		return XDP_PASS;

	struct syn syn = {.at = BARE, .wscale = NO_WSCALE};
	if (!read_syn(&syn, tcp, end))
		return XDP_DROP;
	/* The verifier must see the limits of the length that the helper gets. */
	__u32 length = syn.length;
	asm volatile("" : "+r"(length));
	length &= INDEX;
	if (length < BARE)
		return XDP_DROP;
	__s64 cookie = ipv6 ? bpf_tcp_raw_gen_syncookie_ipv6(ip6, (void *)syn.header, length)
			    : bpf_tcp_raw_gen_syncookie_ipv4(ip4, (void *)syn.header, length);
	int growth = (int)(start + ANSWER) - (int)(end - data);
	if (cookie < 0 || (growth && bpf_xdp_adjust_tail(ctx, growth)))
		return XDP_PASS;
	data = (void *)(long)ctx->data;
	if (data + start + ANSWER > (void *)(long)ctx->data_end)
		return XDP_DROP;

	struct mac *ends = data, own = ends[0];
	ends[0] = ends[1];
	ends[1] = own;
	__u32 sum = turn_ip(data + ETH_HLEN, ipv6);
	tcp = data + start;
	__be16 port = tcp->source;
	tcp->source = tcp->dest;
	tcp->dest = port;
	tcp->ack_seq = bpf_htonl(bpf_ntohl(tcp->seq) + 1);
	tcp->seq = bpf_htonl((__u32)cookie);
	*((__be16 *)tcp + 6) = bpf_htons(ANSWER / 4 << 12 | SYN_ACK);
	tcp->window = bpf_htons(1); /* as in lvskeeper/core/fullnat/cookie_rules.py */
	tcp->urg_ptr = tcp->check = 0;
	write_options((void *)(tcp + 1), &syn, offer, now);
	tcp->check = ~folded(bpf_csum_diff(0, 0, (__be32 *)tcp, ANSWER, sum));

	__u64 *count = bpf_map_lookup_elem(&answered, &offer->counter);
	if (count)
		++*count;
	return XDP_TX;
}

SEC("xdp")
int answer_syns(struct xdp_md *ctx)
{
	struct ethhdr *ethernet = (void *)(long)ctx->data;

	if ((void *)(ethernet + 1) > (void *)(long)ctx->data_end)
		return XDP_PASS;
	if (ethernet->h_proto == bpf_htons(ETH_P_IP))
		return answer(ctx, false);
	if (ethernet->h_proto == bpf_htons(ETH_P_IPV6))
		return answer(ctx, true);
	return XDP_PASS;
}

char LICENSE[] SEC("license") = "GPL";

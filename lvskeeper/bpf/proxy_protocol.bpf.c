// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * A PROXY protocol v2 header before each client's first byte, without a proxy.
 *
 * The header takes the sequence numbers before that byte. So the SYN goes to the real server with a
 * sequence number that is lower by the header's length, and all later packets keep theirs. The bare
 * ACK that ends the handshake carries the header. No packet with data grows, and open connections need
 * no state.
 *
 * Both programs are at the server-side device, so conntrack, NAT and the client see nothing of it.
 * nftables refuses a SYN-ACK that they have not stamped, so no connection gets through without them.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "connections.h"

#define CONGESTION 0xc0 /* the flags of ECN */
#define KIND_SACK 5
#define KIND_MPTCP 30
#define KIND_FAST_OPEN 34
#define UNREACHABLE_IPV6 1
#define LENGTH4 28
#define LENGTH6 52
#define SIGNATURE "\r\n\r\n\0\r\nQUIT\n"
#define PROXY_V2 0x21
#define TCP_OVER_IPV4 0x11
#define TCP_OVER_IPV6 0x21
#define HOP_BY_HOP 0
#define ROUTING 43
#define FRAGMENT 44
#define NO_NEXT 59
#define DESTINATION 60
#define CUT_OFF 256 /* no protocol: the packet ends inside its headers */
#define MOST_EXTENSIONS 8192
#define TRIES 3 /* After the header has gone out so often, a reset is real. */

/* Real servers: 1 if they expect the header. Port 0 stands for all ports without an entry. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 131072);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct endpoint);
	__type(value, __u32);
} servers SEC(".maps");

/* A connection whose real server has not yet acknowledged the header. */
struct opening {
	__u32 first;  /* sequence number of the client's first byte */
	__u32 length; /* of the header */
	__u8 header[LENGTH6];
	__u8 sent;  /* the header has gone out, and no sign says that it is lost */
	__u8 times; /* that it has gone out */
	__u8 ready; /* the server has answered this SYN, and not one of an older connection */
	__u8 closed; /* the server has another connection on these ports: only its SYN-ACKs matter */
};

/* The next programs take this map over. Give it another name if its content changes. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 131072);
	__type(key, struct flow);
	__type(value, struct opening);
} proxy_openings SEC(".maps");

/* 1 while a copy of a packet with data passes the program, to become the header. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} copying SEC(".maps");

/* The order is that of COUNTERS in kernel/bpf/proxy_protocol.py. */
enum counter { SENT, REPEATED, MISSING, COUNTERS };
#include "counters.h"

static __always_inline bool parse(struct __sk_buff *skb, bool to_server, struct packet *packet)
{
	return parse_ip(skb, ETHERNET, to_server, packet) && parse_tcp(skb, to_server, packet);
}

static __always_inline void replace_number(struct __sk_buff *skb, struct packet *packet, __u32 offset,
					   __be32 old, __u32 number)
{
	__be32 new = bpf_htonl(number);

	bpf_skb_store_bytes(skb, packet->tcp + offset, &new, sizeof(new), 0);
	bpf_l4_csum_replace(skb, packet->tcp + TCP_CHECKSUM, old, new, sizeof(new));
}

/* The stack has only 512 bytes, so large functions are not inlined. */
static __noinline bool hide(struct __sk_buff *skb, struct packet *packet, __u32 one, __u32 other)
{
	return hide_options(skb, packet, one, other);
}

static __always_inline void fill_header(struct opening *opening, bool ipv6, struct endpoint *client,
					struct endpoint *service)
{
	__u8 *header = opening->header;

	__builtin_memcpy(header, SIGNATURE, 12);
	header[12] = PROXY_V2;
	header[13] = ipv6 ? TCP_OVER_IPV6 : TCP_OVER_IPV4;
	opening->length = ipv6 ? LENGTH6 : LENGTH4;
	header[15] = opening->length - 16;
	if (ipv6) {
		__builtin_memcpy(header + 16, &client->address, 16);
		__builtin_memcpy(header + 32, &service->address, 16);
		__builtin_memcpy(header + 48, &client->port, 2);
		__builtin_memcpy(header + 50, &service->port, 2);
	} else {
		__builtin_memcpy(header + 16, &client->address.word[3], 4);
		__builtin_memcpy(header + 20, &service->address.word[3], 4);
		__builtin_memcpy(header + 24, &client->port, 2);
		__builtin_memcpy(header + 26, &service->port, 2);
	}
}

static __always_inline __u16 folded(__u64 sum)
{
	sum = (sum & 0xffff) + (sum >> 16 & 0xffff) + (sum >> 32 & 0xffff);
	sum = (sum & 0xffff) + (sum >> 16);
	return (sum & 0xffff) + (sum >> 16);
}

/*
 * Write the TCP checksum of a packet whose payload is the header. A packet whose checksum is left to
 * the device has only the sum of the pseudo header in the field, and eBPF cannot see which kind it has.
 * So store that sum, and let the kernel add the rest: it does nothing for packets of that kind.
 */
static __noinline bool write_checksum(struct __sk_buff *skb, struct packet *packet,
				      struct opening *opening)
{
	/* A mapped IPv4 address sums up to that address, because 0xffff counts as 0. */
	struct {
		struct address source, target;
		__be32 length, protocol;
	} pseudo = {packet->flow.local.address, packet->flow.server.address,
		    bpf_htonl(TCP_HEADER + packet->options + opening->length),
		    bpf_htonl(PROTOCOL_TCP)};
	__u32 place = packet->tcp + TCP_CHECKSUM;
	__u8 options[INDEX_MASK + 1] = {};
	struct tcp_header header;
	__u16 start = folded(bpf_csum_diff(0, 0, (__be32 *)&pseudo, sizeof(pseudo), 0));

	bpf_skb_store_bytes(skb, place, &start, 2, 0);
	if (bpf_skb_load_bytes(skb, packet->tcp, &header, TCP_HEADER))
		return false;
	load_options(skb, packet, options);
	__u64 sum = start;
	sum += folded(bpf_csum_diff(0, 0, (__be32 *)&header, TCP_HEADER, 0));
	sum += folded(bpf_csum_diff(0, 0, (__be32 *)options, TCP_OPTIONS, 0));
	sum += folded(bpf_csum_diff(0, 0, (__be32 *)opening->header, LENGTH6, 0));
	return !bpf_l4_csum_replace(skb, place, 0, sum, 0);
}

/* Let the packet carry the header, and nothing else. */
static __noinline bool carry(struct __sk_buff *skb, struct packet *packet, struct opening *opening)
{
	__u32 payload = packet->tcp + TCP_HEADER + packet->options;
	__u32 place = ETHERNET + (packet->ipv6 ? 4 : 2);
	__be32 sequence = bpf_htonl(opening->first - opening->length);
	__u8 flags = (packet->header.flags & CONGESTION) | PSH | ACK;
	__be16 old, new;

	if (bpf_skb_change_tail(skb, payload + opening->length, 0))
		return false;
	if (packet->ipv6)
		bpf_skb_store_bytes(skb, payload, opening->header, LENGTH6, 0);
	else
		bpf_skb_store_bytes(skb, payload, opening->header, LENGTH4, 0);
	bpf_skb_store_bytes(skb, packet->tcp + offsetof(struct tcp_header, sequence), &sequence, 4, 0);
	bpf_skb_store_bytes(skb, packet->tcp + offsetof(struct tcp_header, flags), &flags, 1, 0);
	if (bpf_skb_load_bytes(skb, place, &old, 2))
		return false;
	new = bpf_htons(payload + opening->length - ETHERNET - (packet->ipv6 ? IPV6_HEADER : 0));
	bpf_skb_store_bytes(skb, place, &new, 2, 0);
	if (!packet->ipv6)
		bpf_l3_csum_replace(skb, ETHERNET + 10, old, new, 2);
	return write_checksum(skb, packet, opening);
}

static __always_inline bool expects_header(struct endpoint *server)
{
	struct endpoint any = {.address = server->address};
	__u32 *found = bpf_map_lookup_elem(&servers, server);

	if (!found)
		found = bpf_map_lookup_elem(&servers, &any);
	return found && *found;
}

static __always_inline bool is_same(struct endpoint *one, struct endpoint *other)
{
	__u32 difference = one->port ^ other->port;

	for (int word = 0; word < 4; word++)
		difference |= one->address.word[word] ^ other->address.word[word];
	return !difference;
}

enum need { NO_HEADER, HEADER, UNKNOWN_CLIENT };

/* Find the header for a SYN. */
static __noinline int prepare(struct __sk_buff *skb, struct packet *packet, struct opening *opening)
{
	struct endpoint client = {}, service = {};

	if (!expects_header(&packet->flow.server))
		return NO_HEADER;
	if (!find(skb, packet, &client, &service))
		return skb->sk ? NO_HEADER : UNKNOWN_CLIENT;
	/* Checks, and others who ask the real server itself, send their own header. */
	if (is_same(&service, &packet->flow.server))
		return NO_HEADER;
	fill_header(opening, packet->ipv6, &client, &service);
	return HEADER;
}

/* The client's SYN: leave room for the header before the client's first byte. */
static __always_inline int begin(struct __sk_buff *skb, struct packet *packet, struct opening *old)
{
	__u32 sequence = bpf_ntohl(packet->header.sequence);
	struct opening opening = {.first = sequence + 1};

	if (notes_of(skb) & PROXY_SENT)
		return TC_ACT_UNSPEC;
	int need = prepare(skb, packet, &opening);
	if (need == UNKNOWN_CLIENT) {
		count(MISSING);
		return TC_ACT_SHOT;
	}
	if (need == NO_HEADER) {
		if (old)
			bpf_map_delete_elem(&proxy_openings, &packet->flow);
		return TC_ACT_UNSPEC;
	}
	if ((!old || old->closed || old->first != opening.first) &&
	    bpf_map_update_elem(&proxy_openings, &packet->flow, &opening, BPF_ANY))
		return TC_ACT_SHOT; /* the client tries again */
	replace_number(skb, packet, offsetof(struct tcp_header, sequence), packet->header.sequence,
		       sequence - opening.length);
	/* Data in the SYN would take the header's place; the server ignores them without the option. */
	hide(skb, packet, KIND_FAST_OPEN, KIND_MPTCP);
	return note(skb, PROXY_SENT);
}

struct walk {
	struct __sk_buff *skb;
	__u32 at, protocol;
};

/* Skip one extension header of IPv6; return 1 at the end. */
static long skip_extension(__u32 step, struct walk *walk)
{
	__u32 kind = walk->protocol;
	__u8 head[4];

	if (kind != HOP_BY_HOP && kind != ROUTING && kind != FRAGMENT && kind != DESTINATION)
		return 1;
	walk->protocol = CUT_OFF;
	if (bpf_skb_load_bytes(walk->skb, walk->at, head, sizeof(head)))
		return 1;
	walk->protocol = kind == FRAGMENT && (head[2] || head[3] & 0xf8) ? NO_NEXT : head[0];
	walk->at += kind == FRAGMENT ? 8 : 8 * (head[1] + 1);
	return 0;
}

/*
 * Drop first fragments and packets with extension headers during a handshake. They cannot carry the
 * header, and could bring one that the client has written.
 */
static __noinline int judge_unusual(struct __sk_buff *skb, struct packet *packet)
{
	struct walk walk = {skb, ETHERNET + IPV6_HEADER};
	struct flow *flow = &packet->flow;
	__be32 words[IPV6_HEADER / 4];
	__u8 *bytes = (__u8 *)words, flags;

	if (skb->protocol == bpf_htons(ETHERTYPE_IP)) {
		if (bpf_skb_load_bytes(skb, ETHERNET, words, IP_HEADER) || bytes[6] & 0x1f || bytes[7])
			return TC_ACT_UNSPEC;
		flow->local.address = mapped(words[3]);
		flow->server.address = mapped(words[4]);
		walk.at = ETHERNET + (bytes[0] & 15) * 4;
		walk.protocol = bytes[9];
	} else if (skb->protocol == bpf_htons(ETHERTYPE_IPV6)) {
		if (bpf_skb_load_bytes(skb, ETHERNET, words, IPV6_HEADER))
			return TC_ACT_UNSPEC;
		__builtin_memcpy(&flow->local.address, words + 2, 16);
		__builtin_memcpy(&flow->server.address, words + 6, 16);
		walk.protocol = bytes[6];
		bpf_loop(MOST_EXTENSIONS, skip_extension, &walk, 0);
	}
	if (walk.protocol != PROTOCOL_TCP && walk.protocol != CUT_OFF)
		return TC_ACT_UNSPEC;
	/* A first fragment must have all headers (RFC 1858, RFC 8200). */
	if (walk.protocol == CUT_OFF || bpf_skb_load_bytes(skb, walk.at, words, 4))
		return TC_ACT_SHOT;
	flow->local.port = ((__be16 *)words)[0];
	flow->server.port = ((__be16 *)words)[1];
	if (!expects_header(&flow->server))
		return TC_ACT_UNSPEC;
	bool begins = bpf_skb_load_bytes(skb, walk.at + offsetof(struct tcp_header, flags), &flags, 1) ||
		      flags & SYN;
	struct opening *opening = bpf_map_lookup_elem(&proxy_openings, flow);
	if (!begins && (!opening || opening->closed))
		return TC_ACT_UNSPEC;
	count(MISSING);
	return TC_ACT_SHOT;
}

SEC("tc")
int to_server(struct __sk_buff *skb)
{
	struct packet packet = {};
	__u32 key = 0;

	if (!parse(skb, true, &packet))
		return judge_unusual(skb, &packet);
	struct opening *opening = bpf_map_lookup_elem(&proxy_openings, &packet.flow);
	__u8 flags = packet.header.flags;
	if ((flags & (SYN | ACK)) == SYN)
		return begin(skb, &packet, opening);
	if (!opening || !opening->ready || (flags & (SYN | ACK | RST)) != ACK)
		return TC_ACT_UNSPEC;
	__u32 *is_copy = bpf_map_lookup_elem(&copying, &key);
	if (!is_copy)
		return TC_ACT_UNSPEC;

	bool bare = skb->len == packet.tcp + TCP_HEADER + packet.options && !(flags & FIN);
	if (*is_copy || (bare && opening->first - bpf_ntohl(packet.header.sequence) <= 1)) {
		count(opening->times ? REPEATED : SENT);
		*is_copy = 0;
		opening->sent = 1;
		if (opening->times < TRIES)
			opening->times++;
		return carry(skb, &packet, opening) ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	}
	/* The header at a lower device, or data that a client sends in its place. */
	if (!bare && (__s32)(opening->first - bpf_ntohl(packet.header.sequence)) > 0)
		return carry(skb, &packet, opening) ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	/* The bare ACK was lost, or data came with it: a copy goes ahead, and becomes the header. */
	if (!opening->sent && !bare) {
		*is_copy = 1;
		bpf_clone_redirect(skb, skb->ifindex, 0);
		*is_copy = 0;
	}
	return TC_ACT_UNSPEC;
}

/*
 * Correct an ICMP error that quotes a SYN: a client ignores it unless it finds its own sequence number.
 * It learns so that a firewall rejects the connection, or that the server is unreachable.
 */
static __noinline int correct_quote(struct __sk_buff *skb)
{
	bool ipv6 = skb->protocol == bpf_htons(ETHERTYPE_IPV6);
	__u32 icmp = ETHERNET + (ipv6 ? IPV6_HEADER : IP_HEADER);
	struct packet quoted = {};
	__u8 protocol = 0, type = 0;

	bpf_skb_load_bytes(skb, ETHERNET + (ipv6 ? 6 : 9), &protocol, 1);
	if (protocol != (ipv6 ? PROTOCOL_ICMPV6 : PROTOCOL_ICMP))
		return 0;
	bpf_skb_load_bytes(skb, icmp, &type, 1);
	if (type != (ipv6 ? UNREACHABLE_IPV6 : UNREACHABLE))
		return 0;
	/* The quote may end after the sequence number. */
	if (!parse_ip(skb, icmp + ICMP_HEADER, true, &quoted) ||
	    bpf_skb_load_bytes(skb, quoted.tcp, &quoted.header, 8))
		return 0;
	quoted.flow.local.port = quoted.header.source;
	quoted.flow.server.port = quoted.header.target;
	struct opening *opening = bpf_map_lookup_elem(&proxy_openings, &quoted.flow);
	if (!opening || bpf_ntohl(quoted.header.sequence) != opening->first - 1 - opening->length)
		return 0;
	__be32 right = bpf_htonl(opening->first - 1);
	bpf_skb_store_bytes(skb, quoted.tcp + offsetof(struct tcp_header, sequence), &right, 4, 0);
	return bpf_l4_csum_replace(skb, icmp + 2, quoted.header.sequence, right, 4);
}

SEC("tc")
int from_server(struct __sk_buff *skb)
{
	struct packet packet = {};

	if (notes_of(skb) & PROXY_RECEIVED)
		return note(skb, 0);
	if (!parse(skb, false, &packet)) {
		correct_quote(skb);
		return TC_ACT_UNSPEC;
	}
	struct opening *opening = bpf_map_lookup_elem(&proxy_openings, &packet.flow);
	__u8 flags = packet.header.flags;
	if (!opening)
		return flags & SYN && expects_header(&packet.flow.server) ?
			       note_repetition(skb, &packet) :
			       TC_ACT_UNSPEC;
	if (opening->closed)
		return flags & SYN ? note(skb, IS_REPEATED) : TC_ACT_UNSPEC;
	if (!(flags & ACK)) {
		/*
		 * A server with SYN cookies does not know a connection whose header is lost. The client
		 * shall send its data again, and the header goes ahead of them.
		 */
		if (!(flags & RST) || opening->times >= TRIES)
			return TC_ACT_UNSPEC;
		opening->sent = 0;
		return TC_ACT_SHOT;
	}

	__u32 missing = opening->first - bpf_ntohl(packet.header.acknowledged);
	if (missing - 1 >= opening->length) {
		/* A client that reuses its port causes answers to its earlier SYN, which are no bypass. */
		if (flags & SYN)
			return note(skb, IS_REPEATED);
		if (opening->ready)
			bpf_map_delete_elem(&proxy_openings, &packet.flow);
		else
			opening->closed = 1;
		return TC_ACT_UNSPEC;
	}
	if (flags & SYN) {
		opening->ready = 1;
	} else if (!(flags & RST)) {
		/* The header is lost. Without SACK the client repeats its data, and it goes ahead. */
		opening->sent = 0;
		hide(skb, &packet, KIND_SACK, KIND_SACK);
	}
	replace_number(skb, &packet, offsetof(struct tcp_header, acknowledged),
		       packet.header.acknowledged, opening->first);
	if (flags & RST)
		bpf_map_delete_elem(&proxy_openings, &packet.flow);
	return note(skb, PROXY_RECEIVED | (flags & SYN ? HAS_HEADER : 0));
}

char LICENSE[] SEC("license") = "GPL";

// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * The real server's side of TOA. A director with FULLNAT sends the client's address as a TCP option.
 * `remember` reads it from the packet that completes a handshake, and the two getpeername programs
 * return it to the application, also from accept().
 *
 * That packet may have no room for the option: with TCP_DEFER_ACCEPT it is the client's first data. So
 * listening sockets save the SYN, which has the option too unless the client's own options fill it.
 */
#include <stdbool.h>
#include <linux/bpf.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include "toa.h"

#define AF_INET 2
#define SOL_TCP 6
#define TCP_SAVE_SYN 27
#define INDEX_MASK 63
#define PADDED (INDEX_MASK + 1 + TOA_LENGTH6)

/* The verifier accepts only constant offsets into the context: keep clang from merging two loads. */
#define FIELD(context, name)                   \
	({                                     \
		__u32 value = (context)->name; \
		asm volatile("" : "+r"(value)); \
		value;                         \
	})

struct client {
	struct address address;
	__be16 port;
	__u16 ipv4; /* the address is an IPv4 address */
};

/* Survives an upgrade of the programs, so that open connections keep their client. */
struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct client);
} clients SEC(".maps");

struct prefix {
	__u32 length;
	struct address address;
};

struct {
	__uint(type, BPF_MAP_TYPE_LPM_TRIE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, 4096);
	__type(key, struct prefix);
	__type(value, __u32);
} trusted SEC(".maps");

/* The order is that of COUNTERS in kernel/bpf/toa_server.py. */
enum counter { READ, MISSING, UNTRUSTED, MALFORMED, COUNTERS };
#include "counters.h"

/*
 * Return READ and the client, or why there is none. It must stop where the kernel and nftables stop:
 * nftables on the director removes forged options, but only those that it finds.
 */
static __always_inline enum counter parse(__u8 *options, __u32 size, struct client *client)
{
	__u32 at = 0;

	for (int step = 0; step < TCP_OPTIONS; step++) {
		asm volatile("" : "+r"(at));
		at &= INDEX_MASK;
		__u8 kind = options[at], length = options[at + 1];
		if (at >= size || kind == OPTION_END)
			return MISSING;
		if (kind == OPTION_NOP) {
			at++;
			continue;
		}
		if (kind != TOA_KIND && kind != TOA_KIND_FORK) {
			if (length < 2 || at + length > size)
				return MISSING;
			at += length;
			continue;
		}
		if (at + length > size)
			return MALFORMED;
		__builtin_memcpy(&client->port, options + at + 2, 2);
		if (kind == TOA_KIND && length == TOA_LENGTH4) {
			__be32 address;
			__builtin_memcpy(&address, options + at + 4, 4);
			client->address = mapped(address);
			client->ipv4 = 1;
			return READ;
		}
		if (length != TOA_LENGTH6)
			return MALFORMED;
		__builtin_memcpy(&client->address, options + at + 4, 16);
		return READ;
	}
	return MISSING;
}

static __always_inline enum counter from_packet(struct bpf_sock_ops *ops, struct client *client)
{
	__u8 *header = ops->skb_data, *end = ops->skb_data_end;
	/* A masked index stays within this, so the verifier need not follow every sequence of options. */
	__u8 options[PADDED] = {};
	__u32 size = 0;

	for (int word = 0; word < TCP_OPTIONS; word += 4) {
		if (header + TCP_HEADER + word + 4 > end)
			break;
		__builtin_memcpy(options + word, header + TCP_HEADER + word, 4);
		size = word + 4;
	}
	return parse(options, size, client);
}

static __always_inline enum counter from_syn(struct bpf_sock_ops *ops, struct client *client)
{
	__u8 header[TCP_HEADER + PADDED] = {};
	long size = bpf_getsockopt(ops, SOL_TCP, TCP_BPF_SYN, header, TCP_HEADER + TCP_OPTIONS);

	return size > TCP_HEADER ? parse(header + TCP_HEADER, size - TCP_HEADER, client) : MISSING;
}

SEC("sockops")
int remember(struct bpf_sock_ops *ops)
{
	struct prefix peer = {.length = 128};
	struct client client = {};

	if (ops->op == BPF_SOCK_OPS_TCP_LISTEN_CB) {
		int on = 1;

		bpf_setsockopt(ops, SOL_TCP, TCP_SAVE_SYN, &on, sizeof(on));
	}
	if (ops->op != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB)
		return 1;
	if (ops->family == AF_INET) {
		peer.address = mapped(FIELD(ops, remote_ip4));
	} else {
		peer.address.word[0] = FIELD(ops, remote_ip6[0]);
		peer.address.word[1] = FIELD(ops, remote_ip6[1]);
		peer.address.word[2] = FIELD(ops, remote_ip6[2]);
		peer.address.word[3] = FIELD(ops, remote_ip6[3]);
	}
	enum counter result = from_packet(ops, &client);
	if (!bpf_map_lookup_elem(&trusted, &peer)) {
		if (result != MISSING)
			count(UNTRUSTED);
		return 1;
	}
	if (result == MISSING)
		result = from_syn(ops, &client);
	count(result);
	struct bpf_sock *socket = ops->sk;
	if (result == READ && socket)
		bpf_sk_storage_get(&clients, socket, &client, BPF_SK_STORAGE_GET_F_CREATE);
	return 1;
}

static __always_inline struct client *client_of(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *socket = ctx->sk;
	return socket ? bpf_sk_storage_get(&clients, socket, 0, 0) : 0;
}

SEC("cgroup/getpeername4")
int peer4(struct bpf_sock_addr *ctx)
{
	struct client *client = client_of(ctx);
	if (client && client->ipv4) {
		ctx->user_ip4 = client->address.word[3];
		ctx->user_port = client->port;
	}
	return 1;
}

SEC("cgroup/getpeername6")
int peer6(struct bpf_sock_addr *ctx)
{
	struct client *client = client_of(ctx);
	if (client) {
		ctx->user_ip6[0] = client->address.word[0];
		ctx->user_ip6[1] = client->address.word[1];
		ctx->user_ip6[2] = client->address.word[2];
		ctx->user_ip6[3] = client->address.word[3];
		ctx->user_port = client->port;
	}
	return 1;
}

char LICENSE[] SEC("license") = "GPL";

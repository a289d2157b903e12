// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later
/*
 * Lets the sockets that listen already save their SYNs, as toa_server.bpf.c does for later ones.
 * It runs once. It is an object of its own, because the kernel must be Linux 5.15 with BTF.
 */
#include <linux/bpf.h>
#include <bpf/bpf_helpers.h>

#define SOL_TCP 6
#define TCP_SAVE_SYN 27

struct sock_common;
struct bpf_iter__tcp {
	void *meta;
	struct sock_common *sk_common;
};

SEC("iter/tcp")
int save_syns(struct bpf_iter__tcp *ctx)
{
	struct sock_common *common = ctx->sk_common;
	void *socket = common ? bpf_skc_to_tcp_sock(common) : 0;
	int on = 1;

	/* It has no effect on a connected socket. */
	if (socket)
		bpf_setsockopt(socket, SOL_TCP, TCP_SAVE_SYN, &on, sizeof(on));
	return 0;
}

char LICENSE[] SEC("license") = "GPL";

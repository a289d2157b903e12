/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later */
/*
 * Notes on a packet. With VLANs, bridges and other stacks of devices it passes a program several times,
 * and must be changed once. They are in skb->tc_index, which those devices keep.
 */
#ifndef LVSKEEPER_PASSES_H
#define LVSKEEPER_PASSES_H

#define NOTED 0x2c00 /* `fast_path` has the values from 0xc000 on */
#define NOTES 0xff

enum note {
	/* What a program has done. */
	PROXY_RECEIVED = 1,
	TOA_RECEIVED = 2,
	TOA_SENT = 4,
	CHECK_SENT = 8,
	PROXY_SENT = 0x80,
	/* Stamps of a SYN-ACK; see fullnat/handshakes.py. */
	HAS_HEADER = 0x10,
	HAS_TOA = 0x20,
	IS_REPEATED = 0x40,
};

#define STAMPED 0x4c530000
#define STAMPS (HAS_HEADER | HAS_TOA | IS_REPEATED)

/* Neither is inlined, because clang would then address the fields in a way that the verifier refuses. */
static __noinline __u32 notes_of(struct __sk_buff *skb)
{
	__u32 index = skb->tc_index;

	return (index & ~NOTES) == NOTED ? index & NOTES : 0;
}

/* Add notes. nftables reads the stamps in the priority, which a VLAN resets: so each pass calls this. */
static __noinline int note(struct __sk_buff *skb, __u32 notes)
{
	notes |= notes_of(skb);
	skb->tc_index = NOTED | notes;
	if (notes & STAMPS)
		skb->priority = STAMPED | (notes & STAMPS);
	return TC_ACT_UNSPEC;
}

#endif

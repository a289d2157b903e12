/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later */
/* Counters for each CPU. Include this after `enum counter`, whose last member is COUNTERS. */
#ifndef LVSKEEPER_COUNTERS_H
#define LVSKEEPER_COUNTERS_H

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, COUNTERS);
	__type(key, __u32);
	__type(value, __u64);
} counters SEC(".maps");

static __always_inline void count(enum counter which)
{
	__u32 key = which;
	__u64 *value = bpf_map_lookup_elem(&counters, &key);
	if (value)
		++*value;
}

#endif

/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later */
/* The TCP option that carries a client's address: kind, length, port, address (network order). */
#ifndef LVSKEEPER_TOA_H
#define LVSKEEPER_TOA_H

#include "address.h"
#include "tcp.h"

#define TOA_KIND 254     /* IPv4, and IPv6 from DPVS and lvskeeper */
#define TOA_KIND_FORK 253 /* IPv6 from the FULLNAT kernels */
#define TOA_LENGTH4 8
#define TOA_LENGTH6 20

#endif

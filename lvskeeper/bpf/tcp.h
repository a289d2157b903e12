/* SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-or-later */
#ifndef LVSKEEPER_TCP_H
#define LVSKEEPER_TCP_H

#define TCP_HEADER 20
#define TCP_OPTIONS 40 /* the most that fit into a TCP header */
#define OPTION_END 0
#define OPTION_NOP 1

#endif

// SPDX-License-Identifier: GPL-2.0 OR Apache-2.0
//
// The workload's further shapes, all on loopback: large datagrams, IPv6, many peers, short-lived sockets, batches,
// AF_UNIX, SCTP, and a server in another process. Each has sockets of its own, so that none profits from an
// earlier one.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <netinet/udp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

// It needs the types of sys/socket.h.
#include <linux/sctp.h>

#include "workload.h"

enum { BATCH = 16, SEGMENT = 1200, PORT_SERVER = 4008 };

// Nothing is bound to the first, nftables drops the second, and no rule of a policy with ports allows the third.
enum { PORT_CLOSED = 4007, PORT_FILTERED = 4009, PORT_DENIED = 4011 };

// The same program, which DSI runs in another zone.
#define SERVER "/server"

struct address {
	union {
		struct sockaddr any;
		struct sockaddr_in in;
		struct sockaddr_in6 in6;
		struct sockaddr_un un;
	};
	socklen_t len;
};

// Whether this process is one of the workers of turns.c, and its CPU. Workers use the same ports, at addresses of their own.
static bool is_worker;
static int worker;

// The protocol of new sockets: IPPROTO_SCTP, or 0 for the usual one of their type.
static int protocol;

static void run(const char *name, int n, double units, void (*op)(void))
{
	if (is_worker)
		take_turns(name, op);
	else
		measure(name, n, units, op);
}

static struct address local(int family, int port)
{
	struct address at = { .any.sa_family = family };

	if (family == AF_INET) {
		at.in.sin_addr.s_addr = htonl(INADDR_LOOPBACK + worker);
		at.in.sin_port = htons(port);
		at.len = sizeof(at.in);
	} else if (family == AF_INET6) {
		at.in6.sin6_addr = in6addr_loopback;
		at.in6.sin6_port = htons(port);
		at.len = sizeof(at.in6);
	} else {
		at.len = sizeof(at.un.sun_family) + 1 + sprintf(at.un.sun_path + 1, "bench-%d-%d", worker, port);
	}
	return at;
}

static int bound(int type, struct address at)
{
	int one = 1, s = must(socket(at.any.sa_family, type, protocol));

	must(setsockopt(s, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)));
	must(bind(s, &at.any, at.len));
	if (type == SOCK_STREAM)
		must(listen(s, 16));
	return s;
}

static int connected(int type, const struct address *to)
{
	int s = must(socket(to->any.sa_family, type, protocol));

	must(connect(s, &to->any, to->len));
	return s;
}

static void no_delay(int s, int family)
{
	int one = 1;

	if (protocol == IPPROTO_SCTP)
		must(setsockopt(s, IPPROTO_SCTP, SCTP_NODELAY, &one, sizeof(one)));
	else if (family != AF_UNIX)
		must(setsockopt(s, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)));
}

static int client, server, listener, size;
static struct address server_address;

static void round_trip(void)
{
	exactly(send(client, buffer, size, 0), size);
	exactly(recv(server, buffer, size, 0), size);
	exactly(send(server, buffer, size, 0), size);
	exactly(recv(client, buffer, size, 0), size);
}

// A round trip with a server that is not connected.
static void query(void)
{
	struct address from = { .len = sizeof(from.in6) };

	exactly(send(client, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recvfrom(server, buffer, PAYLOAD, 0, &from.any, &from.len), PAYLOAD);
	exactly(sendto(server, buffer, PAYLOAD, 0, &from.any, from.len), PAYLOAD);
	exactly(recv(client, buffer, PAYLOAD, 0), PAYLOAD);
}

static void send_batch(void)
{
	static struct iovec part = { buffer, PAYLOAD };
	static struct mmsghdr messages[BATCH] = { [0 ... BATCH - 1].msg_hdr = { .msg_iov = &part, .msg_iovlen = 1 } };

	exactly(sendmmsg(client, messages, BATCH, 0), BATCH);
	exactly(recvmmsg(server, messages, BATCH, 0, NULL), BATCH);
}

static void send_segments(void)
{
	exactly(send(client, buffer, BATCH * SEGMENT, 0), BATCH * SEGMENT);
	for (int i = 0; i < BATCH; i++)
		exactly(recv(server, buffer, BULK, 0), SEGMENT);
}

// Measures an operation on two UDP sockets that are connected to each other.
static void on_udp_pair(const char *name, int family, int bytes, void (*op)(void))
{
	struct address a = local(family, PORT_A), b = local(family, PORT_B);
	int units = op == round_trip ? 1 : BATCH;

	client = bound(SOCK_DGRAM, a);
	server = bound(SOCK_DGRAM, b);
	must(connect(client, &b.any, b.len));
	must(connect(server, &a.any, a.len));
	if (op == send_segments)
		must(setsockopt(client, SOL_UDP, UDP_SEGMENT, &bytes, sizeof(bytes)));
	size = bytes;
	run(name, 400 / units, units, op);
	close(client);
	close(server);
}

static void open_close(void)
{
	int c = connected(SOCK_STREAM, &server_address), s = must(accept(listener, NULL, NULL));

	close(c);
	close(s);
}

// Measures a round trip on a connection, and unless `opening` is NULL, the life of a connection.
static void on_stream(const char *name, const char *opening, int family, int bytes)
{
	server_address = local(family, PORT_TCP);
	listener = bound(SOCK_STREAM, server_address);
	client = connected(SOCK_STREAM, &server_address);
	server = must(accept(listener, NULL, NULL));
	no_delay(client, family);
	no_delay(server, family);
	size = bytes;
	run(name, 400, 1, round_trip);
	close(client);
	close(server);
	if (opening)
		run(opening, 100, 1, open_close);
	close(listener);
}

static void socket_close(void)
{
	close(must(socket(AF_INET, SOCK_STREAM, 0)));
}

static void stub_query(void)
{
	client = connected(SOCK_DGRAM, &server_address);
	query();
	close(client);
}

static int *peers, peer_count, turn;

static void next_peer(void)
{
	client = peers[turn++ % peer_count];
	query();
}

// Each peer has sent once before the measurement. An address has too few ports, so they use four.
static void with_peers(const char *name, int count)
{
	if (!is_selected(name))
		return;
	peers = calloc(peer_count = count, sizeof(*peers));
	if (!peers)
		die("calloc");
	for (int i = 0; i < count; i++) {
		struct address from = local(AF_INET, 10000 + i / 4);

		from.in.sin_addr.s_addr = htonl(INADDR_LOOPBACK + 256 + 4 * worker + i % 4);
		client = peers[i] = bound(SOCK_DGRAM, from);
		must(connect(client, &server_address.any, server_address.len));
		query();
	}
	turn = 0;
	run(name, 400, 1, next_peer);
	for (int i = 0; i < count; i++)
		close(peers[i]);
	free(peers);
}

// Answers the datagrams of "udp", or the connections of "tcp", "sctp" or "unix" one at a time.
void serve(const char *kind)
{
	int family = strcmp(kind, "unix") == 0 ? AF_UNIX : AF_INET;
	bool is_udp = strcmp(kind, "udp") == 0;
	int s;

	protocol = strcmp(kind, "sctp") == 0 ? IPPROTO_SCTP : 0;
	s = bound(is_udp ? SOCK_DGRAM : SOCK_STREAM, local(family, PORT_SERVER));
	say_ready();
	while (is_udp) {
		struct address from = { .len = sizeof(from.in) };
		ssize_t n = must(recvfrom(s, buffer, BULK, 0, &from.any, &from.len));

		must(sendto(s, buffer, n, 0, &from.any, from.len));
	}
	for (;;) {
		int c = must(accept(s, NULL, NULL));
		ssize_t n;

		while ((n = must(recv(c, buffer, BULK, 0))) > 0)
			must(send(c, buffer, n, 0));
		close(c);
	}
}

static void request(void)
{
	exactly(send(client, buffer, PAYLOAD, 0), PAYLOAD);
	exactly(recv(client, buffer, PAYLOAD, 0), PAYLOAD);
}

static void connect_and_request(void)
{
	client = connected(SOCK_STREAM, &server_address);
	request();
	close(client);
}

static void with_server(const char *name, const char *kind, int family, int type)
{
	start(SERVER, "serve", kind);
	server_address = local(family, PORT_SERVER);
	client = connected(type, &server_address);
	measure(name, 400, 1, request);
	close(client);
}

void measure_shapes(void)
{
	on_udp_pair("udp_400", AF_INET, 400, round_trip);
	on_udp_pair("udp_1200", AF_INET, 1200, round_trip);
	on_udp_pair("udp6_conn", AF_INET6, PAYLOAD, round_trip);
	on_udp_pair("udp6_1200", AF_INET6, 1200, round_trip);
	on_udp_pair("udp_mmsg", AF_INET, PAYLOAD, send_batch);
	on_udp_pair("udp_segment", AF_INET, SEGMENT, send_segments);
	on_stream("tcp6_pp", "tcp6_crc", AF_INET6, PAYLOAD);
	on_stream("unix_pp", NULL, AF_UNIX, PAYLOAD);

	with_server("zones_udp", "udp", AF_INET, SOCK_DGRAM);
	with_server("zones_unix", "unix", AF_UNIX, SOCK_STREAM);
	with_server("zones_tcp_pp", "tcp", AF_INET, SOCK_STREAM);
	measure("zones_tcp_crr", 100, 1, connect_and_request);

	server_address = local(AF_INET, PORT_B);
	server = bound(SOCK_DGRAM, server_address);
	measure("udp_stub", 200, 1, stub_query);
	with_peers("udp_4k_peers", 4096);
	with_peers("udp_100k_peers", 100000);
	close(server);

	// The kernel frees sockets at timer ticks, so a batch spans several.
	measure("socket_close", 4000, 1, socket_close);
}

void measure_sctp(void)
{
	protocol = IPPROTO_SCTP;
	on_stream("sctp_pp", "sctp_crc", AF_INET, PAYLOAD);
	on_stream("sctp_1200", NULL, AF_INET, 1200);
	on_stream("sctp6_pp", NULL, AF_INET6, PAYLOAD);
	with_server("zones_sctp_pp", "sctp", AF_INET, SOCK_STREAM);
	measure("zones_sctp_crr", 100, 1, connect_and_request);
}

void shapes_in_turns(int cpu)
{
	is_worker = true;
	worker = cpu;
	on_udp_pair("udp_conn", AF_INET, PAYLOAD, round_trip);

	server_address = local(AF_INET, PORT_B);
	server = bound(SOCK_DGRAM, server_address);
	with_peers("udp_2k_peers", 2048);
	with_peers("udp_10k_peers", 10000);
	take_turns("udp_stub", stub_query);
	close(server);

	on_stream("tcp_pp", "tcp_crc", AF_INET, PAYLOAD);
	on_stream("unix_pp", NULL, AF_UNIX, PAYLOAD);
}

// A datagram that must not be delivered. The sender may or may not be told.
static void flood(void)
{
	if (sendto(client, buffer, PAYLOAD, 0, &server_address.any, server_address.len) < 0 && errno != EPERM)
		die("sendto");
	if (server >= 0 && recv(server, buffer, PAYLOAD, MSG_DONTWAIT) >= 0) {
		errno = 0;
		die("a datagram of a flood was delivered");
	}
}

void stress_in_turns(int cpu, const char *name)
{
	int port = strcmp(name, "udp_denied") == 0 ? PORT_DENIED : strcmp(name, "udp_filtered") == 0 ? PORT_FILTERED : PORT_CLOSED;

	is_worker = true;
	worker = cpu;
	if (strcmp(name, "tcp_near_limit") == 0) {
		server_address = local(AF_INET, PORT_TCP);
		listener = bound(SOCK_STREAM, server_address);
		take_turns(name, open_close);
		return;
	}
	server_address = local(AF_INET, port);
	server = port == PORT_CLOSED ? -1 : bound(SOCK_DGRAM, server_address);
	client = must(socket(AF_INET, SOCK_DGRAM, 0));
	take_turns(name, flood);
}
